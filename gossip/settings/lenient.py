"""Clean up text as users type and paste it, by the same rules for flags, variables and files.

Whitespace around a value is removed. So is a pair of quotes that a shell would have removed, because
``docker run --env-file`` and YAML lists keep such quotes. An unmatched quote is an error, because part of the
value may have been lost. The items of a list may be separated in any common way.
"""

import re
from collections.abc import Iterator, Mapping

_CLOSING = {'"': '"', "'": "'", "`": "`", "“": "”", "„": "“", "\u2018": "\u2019", "«": "»"}
"""The closing quote for each opening quote, including the typographic quotes of word processors."""
_OPENING = {closing: opening for opening, closing in _CLOSING.items()}
QUOTES = "".join(sorted({*_CLOSING, *_OPENING}))
WHITESPACE = " \t\n\r\v\f\xa0\u2007\u202f\u3000\u200b\ufeff"
"""Whitespace, including the non-breaking and zero-width spaces that web pages and editors add."""
MAX_QUOTED = 60
"""Characters of an invalid value that an error message repeats."""
_COMMENT = re.compile(r"\s#")
_OTHER_TAG = re.compile(r"[,;|&\s]\s*[\w.-]+=")


def quoted(value: object) -> str:
    """Return `value` for an error message: on one line, and cut to `MAX_QUOTED` characters."""
    text = repr(value)
    return text if len(text) <= MAX_QUOTED else f"{text[:MAX_QUOTED]}…"


def bare(text: str) -> str:
    """Return `text` without surrounding whitespace and without surrounding pairs of quotes."""
    while (inside := _unquote(text.strip(WHITESPACE))) != text:
        text = inside
    return text


def _unquote(text: str) -> str:
    is_quoted = len(text) > 1 and _CLOSING.get(text[0]) == text[-1]
    return text[1:-1] if is_quoted and not {text[0], text[-1]} & set(text[1:-1]) else text


def check_quotes(text: str) -> None:
    """Check that a quote at either end of `text` is matched. `text` has been through `bare`.

    Raises:
        ValueError: a quote is unmatched. The message does not repeat the text, which may be a secret.
    """
    for quote, partners, rest in ((text[:1], _CLOSING, text[1:]), (text[-1:], _OPENING, text[:-1])):
        if quote in partners and partners[quote] not in rest:
            raise ValueError(f"a quote ({quote}) is unmatched: remove it, or add the matching quote")


def has_comment(text: str) -> bool:
    """Return whether `text` is unquoted and ends in a ``#`` comment."""
    return bare(text) == text.strip(WHITESPACE) and _COMMENT.search(text) is not None


def bare_command(text: str) -> str:
    """Apply `bare` to ``[FILTER=]SCRIPT``, but keep quotes that the shell needs around a path with spaces."""
    text = text.strip(WHITESPACE)
    inside = bare(text)
    is_path = any(char.isspace() for char in inside.partition("=")[0].replace(", ", ","))
    return text if is_path else inside


def list_items(text: str) -> Iterator[str]:
    """Yield the items of a list that is separated by commas, semicolons or spaces, with optional brackets."""
    text = bare(text)
    if text.startswith("[") and text.endswith("]"):  # an IPv6 address, or a list as in JSON and YAML
        inside = text[1:-1]
        if inside.lstrip()[:1] in _CLOSING or ("," in inside and "[" not in inside):
            text = inside
    for part in re.split(r"[,;\n]", text):
        item = bare(part)
        before, space, after = item.partition(" ")
        # A seed may begin with a member name, which may contain spaces: "web 1/10.0.0.1".
        is_single_item = not space or ("/" in after and "/" not in before)
        yield from filter(None, (item,) if is_single_item else map(bare, item.split()))


def key_value_pairs(value: object) -> list[tuple[str, object]]:
    """Return the entries of a table in their order, including repeated keys.

    `value` is a mapping, a list of ``KEY=VALUE`` texts, or a single text. A single text is a JSON object, or
    has commas or line ends between its entries.

    Raises:
        ValueError: an entry is not ``KEY=VALUE``, or a value seems to contain another entry.
    """
    if isinstance(value, Mapping):
        return list(value.items())
    if isinstance(value, list | tuple):
        return [parse_tag(str(entry)) for entry in value]
    text = bare(str(value))
    if text.startswith("{"):
        return _json_pairs(text)
    pairs = [parse_tag(entry) for entry in re.split(r"[,\n]", text) if bare(entry)]
    for key, entry in pairs:
        if holds_other_tag(entry):
            raise ValueError(
                f"the value of {quoted(key)} would be {quoted(entry)}: separate entries with commas"
            )
    return [*pairs]


def holds_other_tag(value: str) -> bool:
    """Return whether a tag's value seems to contain another ``KEY=VALUE``."""
    return bool(_OTHER_TAG.search(value))


def parse_tag(text: str) -> tuple[str, str]:
    """Split ``KEY=VALUE`` at the first equals sign.

    Raises:
        ValueError: the equals sign or the key is missing, or a quote is unmatched.
    """
    key, equals, value = (bare(part) for part in bare(text).partition("="))
    if not equals or not key:
        raise ValueError(f"expected KEY=VALUE, got {quoted(text)}")
    for part in (key, value):
        check_quotes(part)
    return key, value


def _json_pairs(text: str) -> list[tuple[str, object]]:
    import json  # few users write JSON here

    objects: list[list[tuple[str, object]]] = []

    def keep_pairs(pairs: list[tuple[str, object]]) -> dict[str, object]:
        objects.append(pairs)
        return dict(pairs)

    try:
        json.loads(text, object_pairs_hook=keep_pairs)
    except (ValueError, RecursionError):
        raise ValueError(f"expected KEY=VALUE,KEY=VALUE or an object in JSON, got {quoted(text)}") from None
    outermost = objects[-1]
    return [(key, value if isinstance(value, str) else json.dumps(value)) for key, value in outermost]
