"""Finds the certificate files in a directory. All functions block.

These layouts are understood, and they may be mixed:

- certbot: ``NAME/fullchain.pem`` with ``NAME/privkey.pem``, in ``live``.
- lego: ``NAME.crt`` with ``NAME.key``, in ``certificates``.
- Combined files: ``NAME.pem`` or ``NAME.crt``, with the chain and the key.

Names that begin with a dot are ignored, as in HAProxy.
"""

import os
from pathlib import Path

Source = tuple[Path, ...]
"""The files of one certificate: a combined file, or a chain file and a key file."""

_CERTBOT_FILES = ("fullchain.pem", "privkey.pem")
_SUBDIRECTORIES = {"live": "live", "renewal": "live", "certificates": "certificates"}
"""Maps an entry that identifies the top directory of certbot or lego to the directory of the certificates."""


def find_sources(directory: Path) -> list[Source]:
    """Return the certificates in `directory`, sorted by name. A missing directory has none.

    Raises:
        OSError: the directory cannot be listed.
    """
    directory, names = _certificates_directory(directory)
    if names.issuperset(_CERTBOT_FILES):
        return [_certbot_source(directory)]
    sources: list[Source] = []
    for name in sorted(names):
        path = directory / name
        if _is_certbot_directory(path):
            sources.append(_certbot_source(path))
        elif name.endswith((".pem", ".crt")) and not name.endswith(".issuer.crt"):
            key = path.with_suffix(".key")
            sources.append((path, key) if key.name in names else (path,))
    return sources


def searched_directories(directory: Path) -> list[Path]:
    """Return the directories in which a new entry can change what `find_sources` returns.

    Raises:
        OSError: the directory cannot be listed.
    """
    inner, names = _certificates_directory(directory)
    return [directory, inner, *filter(os.path.isdir, (inner / name for name in names))]


def file_stamp(path: Path) -> tuple[int, ...]:
    """Return a value that changes with the content or the permissions of `path`, following symbolic links."""
    try:
        status = path.stat()
    except (OSError, ValueError):
        return ()
    return status.st_ino, status.st_size, status.st_mtime_ns, status.st_ctime_ns


def _certificates_directory(directory: Path) -> tuple[Path, set[str]]:
    """Return the directory that has the certificates, which may be a subdirectory, and its entries."""
    names = _list(directory)
    for marker, subdirectory in _SUBDIRECTORIES.items():
        if marker in names:
            return directory / subdirectory, _list(directory / subdirectory)
    return directory, names


def _list(directory: Path) -> set[str]:
    try:
        return {path.name for path in directory.iterdir() if not path.name.startswith(".")}
    except FileNotFoundError:
        return set()


def _certbot_source(directory: Path) -> Source:
    return tuple(directory / name for name in _CERTBOT_FILES)


def _is_certbot_directory(path: Path) -> bool:
    try:
        return not _list(path).isdisjoint(_CERTBOT_FILES)
    except OSError:
        return os.path.isdir(path)  # noqa: PTH112 - never raises; reading the files reports the error
