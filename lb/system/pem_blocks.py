"""Finds the blocks of a PEM file, and recognizes a file that is cut off."""

import re

PEM_BLOCK = re.compile(rb"-----BEGIN ([A-Z0-9 ]+)-----([^-]*(?:-[^-]+)*)-----END \1-----")
_BOUNDARY = re.compile(rb"-----(?:BEGIN|END)|^-{1,5}[BEGIN]{0,4}\Z", re.MULTILINE)
"""Matches a PEM boundary, or the first characters of a boundary at the end of a truncated file."""


def is_truncated(content: bytes) -> bool:
    """Return whether `content` has a PEM block that lacks its beginning or its end."""
    return _BOUNDARY.search(PEM_BLOCK.sub(b"\n", content)) is not None
