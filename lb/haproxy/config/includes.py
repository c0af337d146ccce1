"""Reads the other configuration files that HAProxy loads together with the managed haproxy.cfg.

HAProxy loads several files if ``-f`` is repeated or names a directory. The files form one configuration: a
``defaults`` section in one file also applies to the proxies in later files.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path

from msgspec import Struct

from gossip.errors import ConfigError
from gossip.system.safe_read import read_bounded

MAX_INCLUDED_FILE_BYTES = 4 * 1024 * 1024


class IncludedFile(Struct, frozen=True):
    """Another configuration file that the same HAProxy loads."""

    path: Path
    content: bytes


class FileSet(Struct, frozen=True):
    """The other configuration files in load order: `above` load before the managed file, `below` after."""

    above: tuple[IncludedFile, ...] = ()
    below: tuple[IncludedFile, ...] = ()
    is_known: bool = True
    """Whether the list of files is known to be complete. It may be unknown while HAProxy is not running."""
    variables: Mapping[str, str] | None = None
    """HAProxy's environment, or None if it is unknown."""

    @property
    def others(self) -> tuple[IncludedFile, ...]:
        """All the other files, in load order."""
        return (*self.above, *self.below)


def read_file_set(
    files: Sequence[Path], target: Path, variables: Mapping[str, str] | None, *, is_alone: bool
) -> FileSet:
    """Read the configuration files that HAProxy loads in addition to `target`.

    `files` lists all files that the running HAProxy loads, and is empty if they are unknown. `variables` is
    HAProxy's environment. `is_alone` says whether an HAProxy that is not running yet will load only `target`.

    Raises:
        ConfigError: one of the files cannot be read.
    """
    if target not in files:
        return FileSet(is_known=bool(files) or is_alone, variables=variables)
    position = files.index(target)
    above, below = (tuple(map(_read, part)) for part in (files[:position], files[position + 1 :]))
    return FileSet(above, below, variables=variables)


def _read(path: Path) -> IncludedFile:
    try:
        return IncludedFile(path, read_bounded(path, "the file", MAX_INCLUDED_FILE_BYTES))
    except ConfigError as error:
        raise ConfigError(
            f"haproxy also reads {path}, whose settings may affect the managed backends: {error}"
        ) from error
