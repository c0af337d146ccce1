"""The files that HAProxy reads together with the one that gets servers (``-f`` repeated, or a directory).

They are one configuration: ``defaults`` of a file also hold for the proxies of the files below it.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path

from msgspec import Struct

from gossip.errors import ConfigError
from gossip.safe_read import read_bounded

MAX_COMPANION_BYTES = 4 * 1024 * 1024


class Companion(Struct, frozen=True):
    """Another file of the same HAProxy."""

    path: Path
    content: bytes


class FileSet(Struct, frozen=True):
    """The other files, in HAProxy's order: those `above` the file that gets servers, and those `below`."""

    above: tuple[Companion, ...] = ()
    below: tuple[Companion, ...] = ()
    is_known: bool = True
    """Whether these are all: while no HAProxy runs, nobody can tell."""
    variables: Mapping[str, str] | None = None
    """The environment of HAProxy, None if it is unknown."""

    @property
    def others(self) -> tuple[Companion, ...]:
        """All of them."""
        return (*self.above, *self.below)


def read_file_set(
    files: Sequence[Path], target: Path, variables: Mapping[str, str] | None, *, is_alone: bool
) -> FileSet:
    """Read what HAProxy reads besides `target`: `files` are all that the running one reads, () if unknown.

    `variables` are those of its environment; `is_alone` tells whether a HAProxy that does not run yet will
    read only `target`.

    Raises:
        ConfigError: one of them cannot be read.
    """
    if target not in files:
        return FileSet(is_known=bool(files) or is_alone, variables=variables)
    at = files.index(target)
    above, below = (tuple(map(_read, part)) for part in (files[:at], files[at + 1 :]))
    return FileSet(above, below, variables=variables)


def _read(path: Path) -> Companion:
    try:
        return Companion(path, read_bounded(path, "the file", MAX_COMPANION_BYTES))
    except ConfigError as error:
        raise ConfigError(f"haproxy also reads {path}, whose settings may count here: {error}") from error
