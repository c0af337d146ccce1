"""Saves the agent's holds, releases and changed weights (`gossip.drain`), so that a restart ends no drain.

After a reboot, or a restart of the agent's container, only the failed deploys remain of the holds: the
commands that owned the other holds are gone, and the services start afresh.
"""

import json
import os
import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from zlib import crc32

from gossip.agent.config.systemd_unit import saved_keyring_path
from gossip.drain.holds import Phase, holds_in, with_holds
from gossip.drain.releases import lasting_tags, release_tags
from gossip.drain.weights import override_tags
from gossip.system.atomic_file import replace_file
from gossip.system.runtime_directory import SHARED_MEMORY, boot_id, is_private, make_private

MAX_BYTES = 4096
OBSOLETE_PREFIX = "baseline."
"""Deploys of 0.12.0 have stored such tags, also in the agent's ``tags_file``. They are dropped."""
_OBSOLETE_VALUE = re.compile(r"\+?[0-9a-f]{6}( \+?[0-9a-f]{6})*")
"""The digests in such a tag. An operator's own tag may have the same prefix."""


def holds_path(environ: Mapping[str, str], name: str, address: str) -> Path:
    """Return the file for the holds of the member with this name and gossip address."""
    if (keyring := saved_keyring_path(environ)) is not None:  # the unit's state directory
        return keyring.with_name("holds.json")
    default = "/run" if os.geteuid() == 0 else environ.get("TMPDIR") or "/tmp"  # noqa: S108 - see is_private
    runtime = environ.get("XDG_RUNTIME_DIR") or default
    if not os.access(runtime, os.W_OK) and os.access(SHARED_MEMORY, os.W_OK):
        runtime = SHARED_MEMORY
    directory = Path(runtime, f"gossip-holds-{os.geteuid()}")
    return directory / f"{crc32(f'{name} {address}'.encode(errors='replace')):08x}.json"


def restore_tags(path: Path, tags: Mapping[str, str]) -> dict[str, str]:
    """Return `tags` with the saved releases and weights, and with the saved holds that still apply."""
    saved, is_same_boot = _read(path)
    holds = holds_in(saved)
    if not is_same_boot:
        remaining = (hold.abandoned() for hold in holds)
        holds = [hold for hold in remaining if hold is not None and hold.phase is Phase.FAILED]
    restored = {tag: value for tag, value in tags.items() if not _is_obsolete(tag, value)}
    restored |= release_tags(saved) | override_tags(saved)
    return with_holds(restored, holds) if holds else restored


def _is_obsolete(tag: str, value: str) -> bool:
    return tag.startswith(OBSOLETE_PREFIX) and _OBSOLETE_VALUE.fullmatch(value) is not None


def _read(path: Path) -> tuple[dict[str, str], bool]:
    """Return the saved tags, and whether they are of this boot. A missing or damaged file has no tags."""
    with suppress(OSError, ValueError, LookupError, TypeError, AttributeError, RecursionError):
        if is_private(path.parent):
            with path.open("rb") as file:
                saved = json.loads(file.read(MAX_BYTES))
            tags = {tag: value for tag, value in saved["holds"].items() if isinstance(value, str)}
            return tags, saved["boot"] == boot_id()
    return {}, False


def save_tags(path: Path, all_tags: Mapping[str, str]) -> None:
    """Save a member's `lasting_tags`, or remove the file if there are none.

    Raises:
        OSError: the file cannot be written.
    """
    tags = lasting_tags(all_tags)
    if not tags:
        path.unlink(missing_ok=True)
        return
    make_private(path.parent)
    replace_file(path, json.dumps({"boot": boot_id(), "holds": tags}).encode(), prefix=f".{path.name}.")
