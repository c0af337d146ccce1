"""Reads user-supplied text and TOML files within size limits, and reports any problem as a one-line error."""

import os
import re
import stat
from collections.abc import Callable
from contextlib import suppress
from io import BufferedReader, BytesIO, TextIOWrapper
from pathlib import Path

from gossip.errors import ConfigError, os_reason

MAX_FILE_BYTES = 1024 * 1024
"""Maximum file size. Configuration files have hundreds of bytes, and scenarios have thousands."""


MAX_KEY_PARTS = 64
"""Maximum number of parts in a dotted key, because `tomllib` takes quadratic time in that number."""
_PART = r"""(?:[\w-]++|"[^"\n]*+"|'[^'\n]*+')[ \t]*+"""
_DEEP_KEY = re.compile(rf"(?<![\w-])(?:{_PART}\.[ \t]*+){{{MAX_KEY_PARTS}}}")
_POSITION = re.compile(r"line (\d+), column (\d+)")

Opener = Callable[[str, int], int]


def open_without_blocking(path: Path | str, opener: Opener = os.open) -> BufferedReader:
    """Open `path` for reading, even if it is a named pipe that has no writer."""
    # `os.fdopen` would leak the descriptor of a directory.
    return open(path, "rb", opener=lambda name, flags: opener(name, flags | os.O_NONBLOCK))


def read_bounded(path: Path, purpose: str, limit: int = MAX_FILE_BYTES, opener: Opener = os.open) -> bytes:
    """Return the content of the regular file at `path`. `purpose` describes the file in error messages.

    Raises:
        ConfigError: the file cannot be read, is longer than `limit` bytes, or is not a regular file. Reading
            a pipe could block, and reading a device might never end.
    """
    try:
        with open_without_blocking(path, opener) as file:
            if not stat.S_ISREG(os.fstat(file.fileno()).st_mode):
                raise ConfigError(f"cannot read {purpose} {path}: not a regular file")
            content = file.read(limit + 1)
    except OSError as error:
        check_mount(path)
        raise ConfigError(f"cannot read {purpose} {path}: {os_reason(error)}") from None
    except ValueError:
        raise ConfigError(f"cannot read {purpose} {str(path)!r}: a null byte in the path") from None
    if len(content) > limit:
        raise ConfigError(f"cannot read {purpose} {path}: longer than {limit} bytes")
    return content


def check_mount(path: Path) -> None:
    """Raise `ConfigError` if `path` is in a deleted directory. A mount never shows the replacement."""
    with suppress(OSError):
        if Path(path).parent.stat().st_nlink == 0:
            raise ConfigError(
                f"cannot read {path}: its mounted directory was deleted: "
                "restore the directory, and then restart the container"
            )


def read_or_empty(path: Path, limit: int = MAX_FILE_BYTES) -> bytes:
    """Return the content of the file at `path`, or no bytes if `read_bounded` rejects the file."""
    try:
        return read_bounded(path, "the file", limit)
    except ConfigError:
        return b""


def read_text(path: Path, purpose: str, limit: int = MAX_FILE_BYTES, opener: Opener = os.open) -> str:
    """Return the text of the file at `path`, without a byte-order mark and with LF line endings.

    Raises:
        ConfigError: as for `read_bounded`, or the file is not UTF-8 text.
    """
    content = read_bounded(path, purpose, limit, opener)
    try:
        text = TextIOWrapper(BytesIO(content), "utf-8-sig").read()
    except UnicodeDecodeError as error:
        line = error.object.count(b"\n", 0, error.start) + 1
        problem = f"byte 0x{error.object[error.start]:02x} in line {line}"
    else:
        if "\0" not in text:
            return text
        problem = "it has null bytes"  # as UTF-16 has, which may otherwise pass for UTF-8
    raise ConfigError(f"cannot read {purpose} {path}: it is not UTF-8 text: {problem} (save it as UTF-8)")


def found_at(text: str, line: int, column: int) -> str:
    """Return an error suffix that names the character at `line` and `column`, both counted from 1.

    ASCII letters and digits are not shown, because they may be part of a secret.
    """
    character = text.split("\n")[line - 1][column - 1 : column]
    if character.isascii():
        return f": found {character!r}" if character and not character.isalnum() else ""
    import unicodedata  # only for errors

    return f": found {unicodedata.name(character, ascii(character)).lower()}"


def parse_toml(text: str, source: str) -> dict[str, object]:
    """Parse `text` as TOML. `source` names its origin in error messages.

    Raises:
        ConfigError: the text is not TOML, is nested too deeply, or has a number with thousands of digits.
    """
    import tomllib  # most programs get all their settings from flags

    if _DEEP_KEY.search(text):
        raise ConfigError(f"{source} is not valid TOML: nested too deeply")
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        reason = str(error)
        position = _POSITION.search(reason)
        found = found_at(text, int(position[1]), int(position[2])) if position else ""
        raise ConfigError(f"{source} is not valid TOML: {reason[:1].lower()}{reason[1:]}{found}") from None
    except RecursionError:
        raise ConfigError(f"{source} is not valid TOML: nested too deeply") from None
    except ValueError:
        raise ConfigError(f"{source} is not valid TOML: a number has too many digits") from None
