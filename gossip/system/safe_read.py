"""Reads user-supplied text and TOML files within size limits, and reports any problem as a one-line error.

Editors may save text with byte-order marks, in UTF-16, or with any system's line endings. `decode_text` is
the only place that handles these variations.
"""

import codecs
import os
import re
import stat
from collections.abc import Callable
from contextlib import suppress
from io import BufferedReader
from pathlib import Path

from gossip.errors import ConfigError, os_reason

MAX_FILE_BYTES = 1024 * 1024
"""Maximum file size. Configuration files have hundreds of bytes, and scenarios have thousands."""


MAX_KEY_PARTS = 64
"""Maximum number of parts in a dotted key, because `tomllib` takes quadratic time in that number."""
_PART = r"""(?:[\w-]++|"[^"\n]*+"|'[^'\n]*+')[ \t]*+"""
_DEEP_KEY = re.compile(rf"(?<![\w-])(?:{_PART}\.[ \t]*+){{{MAX_KEY_PARTS}}}")
_POSITION = re.compile(r"line (\d+), column (\d+)")
_ENCODINGS = (
    (codecs.BOM_UTF32_LE, "utf-32"),  # must precede UTF-16, whose BOM is a prefix of this one
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
_FENCE = re.compile(r"\s*```\w*\n(.*\n)```\s*\Z", re.DOTALL)
"""Matches a Markdown code fence that was copied along with the text."""
_BOMS = re.compile("^\ufeff+", re.MULTILINE)
"""Matches byte-order marks at the start of any line, because concatenated files have several."""


def open_without_blocking(path: Path | str, opener: Callable[[str, int], int] = os.open) -> BufferedReader:
    """Open `path` for reading, even if it is a named pipe that has no writer."""
    # `os.fdopen` would leak the descriptor of a directory.
    return open(path, "rb", opener=lambda name, flags: opener(name, flags | os.O_NONBLOCK))


def read_bounded(path: Path, purpose: str, limit: int = MAX_FILE_BYTES) -> bytes:
    """Return the content of the regular file at `path`. `purpose` describes the file in error messages.

    Raises:
        ConfigError: the file cannot be read, is longer than `limit` bytes, or is not a regular file. Reading
            a pipe could block, and reading a device might never end.
    """
    try:
        with open_without_blocking(path) as file:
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


def read_text(path: Path, purpose: str, limit: int = MAX_FILE_BYTES) -> str:
    """Return the text of the file at `path`. Raise as `read_bounded` does, or if the file is not text."""
    try:
        return decode_text(read_bounded(path, purpose, limit))
    except ValueError as error:
        raise ConfigError(f"cannot read {purpose} {path}: {error}") from None


def decode_text(data: bytes) -> str:
    """Decode a text file, remove byte-order marks, and normalize the line endings to LF.

    The encoding is UTF-8, unless a byte-order mark or null bytes indicate UTF-16 or UTF-32. Legacy code pages
    are rejected, because the data does not show which one was used.

    Raises:
        ValueError: the data is in none of these encodings. The message names the line and says what to do.
    """
    encoding = _encoding(data)
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError as error:
        line = data.count(b"\n", 0, error.start) + 1
        where = f"byte 0x{data[error.start]:02x} in line {line}"
        raise ValueError(f"it is not {encoding.upper()} text: {where} (save it as UTF-8)") from None
    if "\r" in text:
        text = text.replace("\r\n", "\n").replace("\r", "\n")
    if "\ufeff" in text:
        text = _BOMS.sub("", text)
    if (fenced := _FENCE.match(text)) is not None:
        return fenced[1]
    return text


def found_at(text: str, line: int, column: int) -> str:
    """Return an error suffix that names the character at `line` and `column`, both counted from 1.

    ASCII letters and digits are not shown, because they may be part of a secret.
    """
    character = text.split("\n")[line - 1][column - 1 : column]
    if character.isascii():
        return f": found {character!r}" if character and not character.isalnum() else ""
    import unicodedata  # only for errors

    return f": found {unicodedata.name(character, ascii(character)).lower()}"


def _encoding(data: bytes) -> str:
    for bom, encoding in _ENCODINGS:
        if data.startswith(bom):
            return encoding
    if len(data) % 2 == 0 and b"\0" in data[:2] and any(data[:2]):  # null bytes in text indicate UTF-16
        return "utf-16-be" if data[0] == 0 else "utf-16-le"
    return "utf-8"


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
