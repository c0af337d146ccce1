"""Reads files given by a person, text and TOML, within limits; any problem becomes an error of one line.

People save text with byte-order marks, in UTF-16 and with the line ends of any system: `decode_text` is the
one place that knows.
"""

import codecs
import os
import re
import stat
from pathlib import Path

from gossip.errors import ConfigError, os_reason

MAX_FILE_BYTES = 1024 * 1024
"""Length of the longest file; configurations take hundreds of bytes, scenarios thousands."""


MAX_KEY_PARTS = 64
"""Parts of one dotted key: `tomllib` takes time quadratic in their number."""
_PART = r"""(?:[\w-]++|"[^"\n]*+"|'[^'\n]*+')[ \t]*+"""
_DEEP_KEY = re.compile(rf"(?<![\w-])(?:{_PART}\.[ \t]*+){{{MAX_KEY_PARTS}}}")
_PLACE = re.compile(r"line (\d+), column (\d+)")
_ENCODINGS = (
    (codecs.BOM_UTF32_LE, "utf-32"),  # before UTF-16, whose mark begins it
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)
_FENCE = re.compile(r"\s*```\w*\n(.*\n)```\s*\Z", re.DOTALL)
"""Marks around a text that was copied from a page in Markdown."""
_MARKS = re.compile("^\ufeff+", re.MULTILINE)
"""Byte-order marks; files that were joined have several."""


def read_bounded(path: Path, purpose: str, limit: int = MAX_FILE_BYTES) -> bytes:
    """Return the content of the regular file at `path`; `purpose` describes it in errors.

    Raises:
        ConfigError: it cannot be read, is longer than `limit` bytes, or is not a regular file: a pipe would
            block, a device never ends.
    """
    try:
        fd = os.open(path, os.O_RDONLY | os.O_NONBLOCK | os.O_CLOEXEC)
        with os.fdopen(fd, "rb") as file:
            if not stat.S_ISREG(os.fstat(fd).st_mode):
                raise ConfigError(f"cannot read {purpose} {path}: not a regular file")
            content = file.read(limit + 1)
    except OSError as error:
        raise ConfigError(f"cannot read {purpose} {path}: {os_reason(error)}") from None
    except ValueError:
        raise ConfigError(f"cannot read {purpose} {str(path)!r}: a null byte in the path") from None
    if len(content) > limit:
        raise ConfigError(f"cannot read {purpose} {path}: longer than {limit} bytes")
    return content


def read_text(path: Path, purpose: str, limit: int = MAX_FILE_BYTES) -> str:
    """Return the text in the file at `path`; raises as `read_bounded`, and if the content is not text."""
    try:
        return decode_text(read_bounded(path, purpose, limit))
    except ValueError as error:
        raise ConfigError(f"cannot read {purpose} {path}: {error}") from None


def decode_text(data: bytes) -> str:
    r"""Return the text that a person saved as `data`, without byte-order marks; each line ends in ``\n``.

    It is UTF-8, or UTF-16 or UTF-32 that says so by its mark or by its null bytes. Old code pages are
    refused: nothing in them tells which one it is.

    Raises:
        ValueError: it is none of these; the text names the line and says what to do.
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
        text = _MARKS.sub("", text)
    if (fenced := _FENCE.match(text)) is not None:
        return fenced[1]
    return text


def found_at(text: str, line: int, column: int) -> str:
    """Return the sign at a place where `text` cannot be read, for the end of an error; counted from 1.

    Letters and digits are left out: they may be part of a secret.
    """
    sign = text.split("\n")[line - 1][column - 1 : column]
    if sign.isascii():
        return f": found {sign!r}" if sign and not sign.isalnum() else ""
    import unicodedata  # only for errors

    return f": found {unicodedata.name(sign, ascii(sign)).lower()}"


def _encoding(data: bytes) -> str:
    for mark, encoding in _ENCODINGS:
        if data.startswith(mark):
            return encoding
    if len(data) % 2 == 0 and b"\0" in data[:2] and any(data[:2]):  # no text has null characters
        return "utf-16-be" if data[0] == 0 else "utf-16-le"
    return "utf-8"


def parse_toml(text: str, source: str) -> dict[str, object]:
    """Return the table in `text`, which came from `source`.

    Raises:
        ConfigError: it is not TOML, is nested too deeply, or has a number of thousands of digits.
    """
    import tomllib  # most programs get all their settings from flags

    if _DEEP_KEY.search(text):
        raise ConfigError(f"{source} is not valid TOML: nested too deeply")
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        reason = str(error)
        place = _PLACE.search(reason)
        found = found_at(text, int(place[1]), int(place[2])) if place else ""
        raise ConfigError(f"{source} is not valid TOML: {reason[:1].lower()}{reason[1:]}{found}") from None
    except RecursionError:
        raise ConfigError(f"{source} is not valid TOML: nested too deeply") from None
    except ValueError:
        raise ConfigError(f"{source} is not valid TOML: a number has too many digits") from None
