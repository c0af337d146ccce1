"""Writes and parses the crt-list, which tells HAProxy the certificate for each name. No I/O.

A line is the path of a combined file, followed by SNI filters. ``!NAME`` excepts a host from a wildcard on
the same line. Without filters, as earlier releases wrote it, a line stands for all names of the certificate.
"""

import os
from collections.abc import Iterable
from pathlib import Path

from lb.certificates.published import Certificate

MAX_FILTERS = 100
"""Maximum number of names, and of exceptions, on one line. HAProxy limits a line to 64 KiB."""
Entries = dict[Path, tuple[str, ...]]


def format_crt_list(certificates: Iterable[Certificate]) -> bytes:
    """Return the crt-list that serves each of `certificates` for its names."""
    lines = []
    for certificate in certificates:
        exceptions = [f"!{name}" for name in certificate.exceptions[:MAX_FILTERS]]
        for first in range(0, len(certificate.names), MAX_FILTERS):
            names = certificate.names[first : first + MAX_FILTERS]
            lines.append(" ".join((str(certificate.path), *names, *exceptions)) + "\n")
    return os.fsencode("".join(lines))


def parse_crt_list(content: bytes) -> Entries:
    """Return the combined files in a crt-list, in the list's order and each with its filters."""
    entries: Entries = {}
    for words in filter(None, map(str.split, os.fsdecode(content).splitlines())):
        path, filters = Path(words[0]), tuple(words[1:])
        entries[path] = entries.get(path, ()) + filters
    return entries
