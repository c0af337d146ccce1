"""Lists the files that may hold certificates and keys, in a directory and its subdirectories.

Names that begin with a dot are ignored, as in HAProxy. All functions block.
"""

import os
from pathlib import Path

from msgspec import Struct

from gossip.errors import os_reason

MAX_ENTRIES = 5000
"""Maximum number of files and directories that are listed. certbot has six for each certificate."""
SUFFIXES = (".pem", ".crt", ".cer", ".cert", ".der", ".key", ".rsa", ".ecdsa", ".ca-bundle", ".chain")
"""Only these files are read, so that a certificate can be put aside as NAME.pem.bak."""
_ARCHIVES = ("archive", "backup", "old")
_SUBDIRECTORIES = {"live": "live", "renewal": "live", "certificates": "certificates"}
"""Maps an entry that identifies the top directory of certbot or lego to the directory of the certificates."""
_CLIENT_ENTRIES = ("accounts", "csr", "keys", "ssl-dhparams.pem")
"""Entries of that top directory that have files with one of `SUFFIXES`, but no certificate to serve."""


class Listing(Struct, frozen=True):
    """The entries below one directory, in the order of their names."""

    files: list[Path] = []  # to be read
    directories: list[Path] = []  # a new entry in one of these can change the listing
    problems: dict[Path, str] = {}
    notes: dict[Path, str] = {}  # why an entry is not read


def list_files(top: Path) -> Listing:
    """Return the entries of the directory `top` and of its subdirectories."""
    listing = Listing()
    entries = _list(top, listing)
    names = {entry.name for entry in entries}
    inner = next((top / name for marker, name in _SUBDIRECTORIES.items() if marker in names), None)
    if inner is not None:
        for entry in entries:
            if entry != inner:
                _skip(entry, inner, listing)
        entries = _list(inner, listing)
    for entry in entries:
        if not os.path.isdir(entry):  # noqa: PTH112 - never raises
            _add_file(entry, listing)
        elif entry.name in _ARCHIVES:
            listing.notes[entry] = "a directory with this name is not searched"
        else:
            for path in _list(entry, listing):
                _add_file(path, listing)
        if len(listing.files) + len(listing.directories) + len(listing.notes) > MAX_ENTRIES:
            listing.problems[top] = f"there are more than {MAX_ENTRIES} files; some are ignored"
            break
    return listing


def _skip(entry: Path, inner: Path, listing: Listing) -> None:
    """Record that `entry` is not read. That is a problem if the operator may have put a certificate there."""
    reason = f"only {inner} is searched"
    if entry.name in (*_ARCHIVES, *_CLIENT_ENTRIES):
        listing.notes[entry] = reason
        return
    files = _list(entry, Listing()) if os.path.isdir(entry) else [entry]  # noqa: PTH112 - never raises
    if any(path.name.lower().endswith(SUFFIXES) for path in files):
        listing.problems[entry] = (
            f"{reason}, as in the directory of certbot or lego: move the certificates there"
        )
    else:
        listing.notes[entry] = reason


def _list(directory: Path, listing: Listing) -> list[Path]:
    listing.directories.append(directory)
    try:
        return sorted(path for path in directory.iterdir() if not path.name.startswith("."))[
            : MAX_ENTRIES + 1
        ]
    except FileNotFoundError:
        listing.notes[directory] = "the directory does not exist"  # ACME clients create it with an order
    except OSError as error:
        listing.problems[directory] = f"cannot read the directory: {os_reason(error)}"
    return []


def _add_file(path: Path, listing: Listing) -> None:
    if os.path.isdir(path):  # noqa: PTH112 - never raises
        listing.notes[path] = "only one level of subdirectories is searched"
    elif path.name.lower().endswith(SUFFIXES):
        listing.files.append(path)
    else:
        listing.notes[path] = "the name does not end in a suffix such as .pem, .crt, .cer or .key"
