"""Convert a raw value from a source into the value of a setting, and check its type, spelling and range.

An error message names the expected and the given value, but never repeats a secret.
"""

from enum import Enum
from types import UnionType
from typing import TypeVar, get_args, get_origin, get_type_hints

import msgspec
from msgspec import Struct

from gossip.errors import ConfigError
from gossip.settings.duration import Seconds, parse_duration
from gossip.settings.lenient import bare, bare_command, check_quotes, key_value_pairs, list_items, quoted
from gossip.settings.setting import Declared, Words

S = TypeVar("S", bound=Struct)

_BOOLEANS = {"yes": True, "on": True, "no": False, "off": False}
"""Spellings of a boolean in addition to those that msgspec accepts: true, false, 1 and 0."""


def convert(item: Declared, value: object, *, is_text: bool) -> object:
    """Return the value of the setting `item` for the raw `value`.

    `is_text` says that the source has only strings, from which numbers, booleans and lists must be parsed.

    Raises:
        ValueError: the value is invalid; the message names the expected and the given value.
    """
    _check_characters(value, allows_nul=item.is_map and not item.setting.is_table)
    if item.setting.parse is not None:
        return item.setting.parse(value)
    value = _clean(item, value, is_text=is_text)
    try:
        converted: object = msgspec.convert(value, item.kind, strict=not is_text, dec_hook=_decode_seconds)
    except msgspec.ValidationError as error:
        raise ValueError(_type_error(item, value, str(error))) from None
    return _validate(item, converted)


def convert_table(value: object, kind: type[S]) -> S:
    """Return the table `value` of a settings file as a `kind`.

    Raises:
        ValueError: a key is unknown, or a value is invalid. The message names the key.
    """
    try:
        return msgspec.convert(_with_lists(value, kind), kind)
    except msgspec.ValidationError as error:
        reason, _, path = str(error).partition(" - at `$")
        raise ValueError(_nested_type_error(reason.replace(" | null", ""), path)) from None
    except ConfigError as error:
        raise ValueError(str(error)) from None


def _with_lists(value: object, kind: object) -> object:
    """Return `value` with a list wherever it has a single value although the type `kind` has a tuple."""
    for option in get_args(kind) if isinstance(kind, UnionType) else (kind,):
        if get_origin(option) is tuple and isinstance(value, str | dict | list):
            entries = value if isinstance(value, list) else [value]
            return [_with_lists(entry, get_args(option)[0]) for entry in entries]
        if isinstance(option, type) and issubclass(option, Struct) and isinstance(value, dict):
            fields = get_type_hints(option)
            return {key: _with_lists(entry, fields.get(key)) for key, entry in value.items()}
    return value


def is_unset(item: Declared, value: object) -> bool:
    """Return whether `value` is an empty string or a list of them, as templates write for a missing value."""
    if isinstance(value, str):
        return not bare(value) and not item.setting.may_be_empty
    strings = _strings(value)
    return bool(strings) and not any(map(bare, strings))


def _clean(item: Declared, value: object, *, is_text: bool) -> object:
    """Split `value` if the setting is a list or a table, and remove whitespace and quotes around strings."""
    if item.is_list:
        return _clean_list(item.setting.words, value, is_text=is_text)
    if isinstance(value, dict):
        return {_bare_if_string(key): _bare_if_string(entry) for key, entry in value.items()}
    if item.is_map and is_text and isinstance(value, str | list | tuple):
        return dict(key_value_pairs(value))
    if isinstance(value, str):
        value = bare(value)
        if is_text:
            check_quotes(value)
            if item.is_switch:
                return _BOOLEANS.get(value.lower(), value)
    return value


def _clean_list(syntax: Words, value: object, *, is_text: bool) -> object:
    if syntax is Words.SHELL and isinstance(value, str):
        import shlex  # most agents have no such setting

        try:
            return shlex.split(bare(value))
        except ValueError as error:
            raise ValueError(f"cannot be split into words: {str(error).lower()}: {quoted(value)}") from None
    if isinstance(value, str):
        value = value.splitlines() if is_text and syntax is Words.LINES else [value]
    strings = _strings(value)
    if not strings or syntax is Words.SHELL:
        return value
    if syntax is Words.LINES:
        return [command for text in strings if (command := bare_command(text))]
    entries = [entry for text in strings for entry in list_items(text)]
    if is_text:
        for entry in entries:
            check_quotes(entry)
    return entries


def _strings(value: object) -> list[str]:
    """Return `value` if it is a list of strings, otherwise an empty list."""
    if not isinstance(value, list | tuple):
        return []
    strings = [entry for entry in value if isinstance(entry, str)]
    return strings if len(strings) == len(value) else []


def _bare_if_string(value: object) -> object:
    return bare(value) if isinstance(value, str) else value


def _decode_seconds(_kind: type, value: object) -> Seconds:
    return parse_duration(value)


def _validate(item: Declared, value: object) -> object:
    """Return `value` in its canonical spelling, after checking it against the limits of the setting."""
    setting = item.setting
    if item.is_list and item.default and not value:
        raise ValueError("expected at least one value, got none (for the default, leave the setting out)")
    if setting.refine is not None:
        if isinstance(value, str):
            value = setting.refine(value)
        elif isinstance(value, tuple):
            value = tuple(map(setting.refine, value))
    if setting.choices:
        return _match_choice(setting.choices, value)
    if isinstance(value, int | float):
        _check_range(item, value)
    return value


def _match_choice(choices: tuple[str, ...], value: object) -> str:
    for choice in choices:
        if isinstance(value, str) and value.lower() == choice.lower():
            return choice
    raise ValueError(f"expected one of {', '.join(choices)}, got {quoted(value)}")


def _check_range(item: Declared, value: float) -> None:
    setting = item.setting
    unit = "s" if item.is_duration else ""
    # An integer may be too large to format as a float.
    given = quoted(value) if isinstance(value, int) else f"{value:g}"
    if setting.at_least is not None and value < setting.at_least:
        raise ValueError(f"expected at least {setting.at_least:g}{unit}, got {given}{unit}")
    if setting.at_most is not None and value > setting.at_most:
        raise ValueError(f"expected at most {setting.at_most:g}{unit}, got {given}{unit}")
    if setting.above is not None and value <= setting.above:
        raise ValueError(f"expected more than {setting.above:g}{unit}, got {given}{unit}")


def _check_characters(value: object, *, allows_nul: bool) -> None:
    """Reject characters that a settings file can express, but that cannot be used.

    A lone surrogate cannot be written to a file or a packet. NUL can be part of a tag, but not of a path, an
    address or a command.
    """
    if isinstance(value, str):
        if "\0" in value and not allows_nul:
            raise ValueError("the value contains the character \\u0000: remove it")
        try:
            value.encode("utf-8", "surrogateescape")
        except UnicodeEncodeError as error:
            escape = f"\\u{ord(value[error.start]):04x}"
            raise ValueError(
                f"{escape} is half of a surrogate pair: write both halves, or the character itself"
            ) from None
    elif isinstance(value, dict | list | tuple):
        for entry in (*value, *value.values()) if isinstance(value, dict) else value:
            _check_characters(entry, allows_nul=allows_nul)


def _type_error(item: Declared, value: object, message: str) -> str:
    """Rewrite msgspec's `message` about `value` for users."""
    if item.is_duration:
        return message
    if isinstance(item.kind, type) and issubclass(item.kind, Enum):
        return f"expected one of {', '.join(item.kind)}, got {quoted(value)}"
    entries = list(value.values()) if isinstance(value, dict) else value
    has_tables = isinstance(entries, list) and any(isinstance(entry, dict) for entry in entries)
    given = "something else" if item.setting.is_secret or has_tables else quoted(value)
    return f"expected {_expected_type(item)}, got {given}"


def _nested_type_error(reason: str, path: str) -> str:
    key = path.rstrip("`").lstrip(".")
    if (unknown := reason.removeprefix("Object contains unknown field ")) != reason:
        inside = f" in {key}" if key else ""
        return f"unknown key {unknown.strip('`')!r}{inside}"
    reason = reason.replace("`array`", "a list").replace("`object`", "a table").replace("`", "")
    reason = reason[:1].lower() + reason[1:]
    return f"{key}: {reason}" if key else reason


def _expected_type(item: Declared) -> str:
    if item.is_switch:
        return "true or false"
    if item.is_number:
        return "a whole number"
    if item.is_list:
        return "a list of strings"
    return "a table of strings" if item.is_map else "a string"
