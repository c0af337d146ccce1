"""Compares two versions of haproxy.cfg like ``diff -u``. Digests are masked, because they always differ."""

import re
from difflib import unified_diff

from lb.haproxy.files.edit_backup import MAX_COMPARED_LINES

_DIGEST = re.compile(rb"^([ \t]*setenv \w+|# digest|# backends) [0-9a-f]{64}$", re.MULTILINE)


def unified(before: bytes, after: bytes, names: tuple[str, str]) -> str:
    """Return the unified diff, or "" if the files are equal. This can be slow, so call it in a thread."""
    contents = (_DIGEST.sub(rb"\1 ...", text) for text in (before, after))
    old, new = (text.decode("utf-8", "replace").split("\n") for text in contents)
    if len(old) + len(new) > MAX_COMPARED_LINES:
        return f"too large to compare: {len(old)} lines before, {len(new)} lines after"
    return "\n".join(unified_diff(old, new, *names, lineterm=""))
