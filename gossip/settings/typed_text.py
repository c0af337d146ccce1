"""Texts as people type them: the one rule for flags, variables and files, of both programs.

What surrounds a value does not belong to it: blanks, and a pair of quotes that a shell would have removed
(``docker run --env-file`` and lists in YAML keep them). A quote without a partner is an error, because either
the quote or the other end of the text got lost. A list in one text may be separated in any usual way.
"""

import re
from collections.abc import Iterator

_CLOSING = {'"': '"', "'": "'", "`": "`", "“": "”", "„": "“", "\u2018": "\u2019", "«": "»"}
"""Straight quotes, and those that word processors make of them."""
_OPENING = {closing: opening for opening, closing in _CLOSING.items()}
QUOTES = "".join(sorted({*_CLOSING, *_OPENING}))
MAX_QUOTED = 100
"""Characters of a value that an error message repeats."""
WHITESPACE = " \t\n\r\v\f\xa0\u2007\u202f\u3000\u200b\ufeff"
"""Also those without a width, which pages and editors add."""
_COMMENT = re.compile(r"\s#")
_OTHER_TAG = re.compile(r"[,;|&\s]\s*[\w.-]+=")


def quoted(value: object) -> str:
    """Return `value` for an error message: on one line, and cut to `MAX_QUOTED` characters."""
    text = repr(value)
    return text if len(text) <= MAX_QUOTED else f"{text[:MAX_QUOTED]}…"


def bare(text: str) -> str:
    """Return `text` without blanks around it and without pairs of quotes around the whole."""
    while (inside := _within_quotes(text.strip(WHITESPACE))) != text:
        text = inside
    return text


def _within_quotes(text: str) -> str:
    is_quoted = len(text) > 1 and _CLOSING.get(text[0]) == text[-1]
    return text[1:-1] if is_quoted and not {text[0], text[-1]} & set(text[1:-1]) else text


def check_quotes(text: str) -> None:
    """Check the quotes at both ends of a bare text.

    Raises:
        ValueError: one has no partner. The error does not repeat the text, which may be a secret.
    """
    for quote, partners, rest in ((text[:1], _CLOSING, text[1:]), (text[-1:], _OPENING, text[:-1])):
        if quote in partners and partners[quote] not in rest:
            raise ValueError(f"a quote ({quote}) has no partner: remove it, or add the other one")


def has_comment(text: str) -> bool:
    """Return whether a text that is not in quotes ends in a comment."""
    return bare(text) == text.strip(WHITESPACE) and _COMMENT.search(text) is not None


def bare_command(text: str) -> str:
    """Return ``[FILTER=]SCRIPT`` bare; quotes around the path of a script are the shell's."""
    text = text.strip(WHITESPACE)
    inside = bare(text)
    is_path = any(char.isspace() for char in inside.partition("=")[0].replace(", ", ","))
    return text if is_path else inside


def list_items(text: str) -> Iterator[str]:
    """Yield the items of a list of words: separated by commas, semicolons or blanks, maybe in brackets."""
    text = bare(text)
    if text.startswith("[") and text.endswith("]"):  # an IPv6 address, or a list as in JSON and YAML
        inside = text[1:-1]
        if inside.lstrip()[:1] in _CLOSING or ("," in inside and "[" not in inside):
            text = inside
    for part in re.split(r"[,;\n]", text):
        item = bare(part)
        before, blank, after = item.partition(" ")
        # A seed may begin with the name of a member, which may have blanks: "web 1/10.0.0.1".
        is_one = not blank or ("/" in after and "/" not in before)
        yield from filter(None, (item,) if is_one else map(bare, item.split()))


def tag_items(text: str) -> dict[str, str]:
    """Return the tags in one text: ``KEY=VALUE,KEY=VALUE``, one a line, or an object in JSON.

    Raises:
        ValueError: a part is not ``KEY=VALUE``, or a value looks as if it contained another tag.
    """
    text = bare(text)
    if text.startswith("{"):
        return _json_tags(text)
    tags = dict(parse_tag(part) for part in re.split(r"[,\n]", text) if bare(part))
    for key, value in tags.items():
        if holds_other_tag(value):
            raise ValueError(f"the tag {key} would be {value!r}: separate tags with commas")
    return tags


def holds_other_tag(value: str) -> bool:
    """Return whether a tag's value looks as if another ``KEY=VALUE`` followed in it."""
    return bool(_OTHER_TAG.search(value))


def parse_tag(text: str) -> tuple[str, str]:
    """Split ``key=value``.

    Raises:
        ValueError: there is no ``=``, nothing before it, or a quote without its partner.
    """
    key, equals, value = (bare(part) for part in bare(text).partition("="))
    if not equals or not key:
        raise ValueError(f"expected KEY=VALUE, got {text!r}")
    for part in (key, value):
        check_quotes(part)
    return key, value


def _json_tags(text: str) -> dict[str, str]:
    import json  # hardly anybody writes it

    try:
        items = json.loads(text).items()
    except (ValueError, RecursionError):
        raise ValueError(f"expected KEY=VALUE,KEY=VALUE or an object in JSON, got {text!r}") from None
    return {key: value if isinstance(value, str) else json.dumps(value) for key, value in items}
