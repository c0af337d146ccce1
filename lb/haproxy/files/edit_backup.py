"""Backs up and logs a manual edit of haproxy.cfg, once `lb.haproxy.sync.change_detector` has detected it.

The backup is named ``haproxy.cfg.edited-<UTC time>``. By default, gossip-lb then restores its own version.
With the policy ``hold``, gossip-lb stops updating the file until the edit is undone, because an operator who
edits the file during an incident usually has a good reason.
"""

import logging
import re
from difflib import unified_diff
from enum import StrEnum
from itertools import islice

from lb.haproxy.files.config_file import ConfigFile

log = logging.getLogger("lb")

EDITED = "edited"
RUNTIME = "servers"
MAX_DIFF_LINES = 20
MAX_DIFF_LINE = 160
_SECRET = re.compile(r"\b(auth|password|insecure-password)\s.*")
MAX_COMPARED_LINES = 20_000
"""Files with more lines in total are not compared, because the diff could take seconds."""


class OnForeignEdit(StrEnum):
    """What to do after a manual edit of haproxy.cfg or of the HAProxy worker's servers."""

    RESTORE = "restore"
    HOLD = "hold"


def back_up_edit(file: ConfigFile, expected: bytes | None, found: bytes | None) -> None:
    """Back up `found`, and log how it differs from `expected`. This function blocks.

    Raises:
        SwapError: the backup cannot be written. The caller must then not overwrite the file.
    """
    copy = file.back_up(found, EDITED) if found else None
    extra = {
        "change": "emptied" if found == b"" else "removed" if found is None else "edited",
        "event": "lb.foreign_edit",
        "file": file.target,
        "copy": copy or "",
        "diff": " | ".join(compare(expected or b"", found or b"")),
    }
    log.warning("configuration file changed by somebody else", extra=extra)


def compare(before: bytes, after: bytes) -> tuple[str, ...]:
    """Return up to `MAX_DIFF_LINES` changed lines, each prefixed with ``+`` or ``-``."""
    old, new = (text.decode("utf-8", "replace").splitlines() for text in (before, after))
    if len(old) + len(new) > MAX_COMPARED_LINES:
        return (f"too large to compare: {len(old)} lines before, {len(new)} lines now",)
    without_header = islice(unified_diff(old, new, n=0, lineterm=""), 2, None)
    changed = [line for line in without_header if not line.startswith("@@")]
    lines = [_redacted(line) for line in changed[:MAX_DIFF_LINES]]
    more = len(changed) - MAX_DIFF_LINES
    return (*lines, f"and {more} more lines") if more > 0 else tuple(lines)


def _redacted(line: str) -> str:
    text = " ".join((line[0], *line[1:].split()))
    return _SECRET.sub(r"\1 ...", text)[:MAX_DIFF_LINE]
