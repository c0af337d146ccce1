"""Read settings files, in TOML or in Serf's JSON format. Each file is one source.

A directory stands for its ``.json`` and ``.toml`` files, sorted by name, as with ``serf agent -config-dir``
(docs/protocol 8.1). A file is read as JSON if its name ends in ``.json`` or its content begins with a brace.
"""

from collections.abc import Iterable, Iterator
from pathlib import Path

from msgspec import Struct

from gossip.errors import ConfigError, os_reason
from gossip.settings.source import Source, toml_source
from gossip.system.safe_read import read_text

JSON, TOML = ".json", ".toml"
MAX_FILES = 1000
"""The most settings files that one directory may contain."""


def read_config_files(kind: type[Struct], paths: Iterable[Path]) -> list[Source]:
    """Return one source for each file at `paths`, in order; a directory stands for its files.

    Raises:
        ConfigError: a file cannot be read, or has unknown keys.
    """
    return [_read(kind, file) for path in paths for file in _files(path)]


def _read(kind: type[Struct], path: Path) -> Source:
    text = read_text(path, "configuration")
    if path.suffix == JSON or text.lstrip().startswith("{"):
        from gossip.settings.serf_json import serf_source  # most agents have no Serf files

        return serf_source(kind, path, text)
    return toml_source(kind, path, text)


def _files(path: Path) -> Iterator[Path]:
    try:
        if not path.is_dir():
            yield path
            return
        files = sorted(file for file in path.iterdir() if file.suffix in (JSON, TOML) and not file.is_dir())
    except (OSError, ValueError) as error:
        reason = os_reason(error) if isinstance(error, OSError) else str(error)
        raise ConfigError(f"cannot read configuration {str(path)!r}: {reason}") from None
    if len(files) > MAX_FILES:
        raise ConfigError(
            f"cannot read configuration {path}: {len(files)} files, at most {MAX_FILES} are read"
        )
    yield from files
