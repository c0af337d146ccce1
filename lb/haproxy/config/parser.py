"""Parses the text of haproxy.cfg: sections, servers, weights and our own digest. Pure.

The one parser of the format (HAProxy's configuration manual, section 2.1): a section begins with a keyword,
every line is split into words at blanks that are neither quoted nor escaped, and ``#`` begins a comment.
Parsing never fails: HAProxy decides what is valid, and bytes that are not UTF-8 become U+FFFD.
"""

import re
from collections.abc import Iterator, Sequence
from functools import lru_cache
from hashlib import sha256
from ipaddress import ip_address

from msgspec import Struct

from gossip.host_port import parse_port

BLANK_DIGEST = "0" * 64
DIGEST_VARIABLE = "LB_DIGEST"
"""Has the digest of a file that is wholly ours."""
MARKS_VARIABLE = "GOSSIP_LB_MARKS"
"""Has the digest of a file in which only marked lines are ours. Versions that know no marks replace a file
without a copy if its `DIGEST_VARIABLE` is right."""
DIGEST_LINES = (("setenv", DIGEST_VARIABLE), ("setenv", MARKS_VARIABLE))
"""The first words of the line with the digest."""
NOT_UTF_8 = "\ufffd"
"""Stands for bytes that are not UTF-8."""
DEFAULT_WEIGHT = 100
"""The weight of our server lines that give none."""
SECTIONS = frozenset(
    (
        *("global", "defaults", "frontend", "backend", "listen", "peers", "resolvers", "userlist", "mailers"),
        *("program", "cache", "ring", "http-errors", "log-forward", "fcgi-app", "crt-store", "traces"),
        *("log-profile", "acme", "healthcheck"),
    )
)
"""Those of HAProxy 2.6 to 3.3. `sections` also finds later ones, in a file that indents its lines."""
WITH_SERVERS = ("backend", "listen")
MAX_TEMPLATED = 10_000
"""Servers of one ``server-template`` line that are told apart from others."""

_HEADER = re.compile(r"[a-z][a-z-]*( [A-Za-z_][A-Za-z0-9_.:-]*)?")
_LINE = re.compile(
    r"acl|balance|bind|chroot|cookie|daemon|default_backend|email-alert|error(file|files|loc)|filter|group|"
    r"http-(check|request|response|reuse)|log|lua-.*|mode|monitor-.*|no|option|quiet|resetenv|server|setenv|"
    r"ssl-.*|stats|tcp-(check|request|response)|timeout|unsetenv|use_backend|user"
)
"""First words of lines that look like the header of an unknown section if somebody forgot to indent them."""

_SETENV = rb"^[ \t]*setenv[ \t]+%s[ \t]+\"?"
_REST = rb"(?=\"?[ \t]*(?:#.*)?\r?$)"
"""What may follow a digest: a person's comment makes it no other line."""
_DIGEST_FIELD = re.compile(
    rb"(" + _SETENV % rb"(?:LB_DIGEST|GOSSIP_LB_MARKS)" + rb"|^# digest )[0-9a-f]{64}" + _REST, re.MULTILINE
)
_BLANK_FIELD = re.compile(_DIGEST_FIELD.pattern.replace(b"[0-9a-f]{64}", BLANK_DIGEST.encode()), re.MULTILINE)
_LB_DIGEST = re.compile(_SETENV % rb"LB_DIGEST" + rb"([0-9a-f]{64})" + _REST, re.MULTILINE)
_MARKS_DIGEST = re.compile(_SETENV % rb"GOSSIP_LB_MARKS" + rb"([0-9a-f]{64})" + _REST, re.MULTILINE)
BLANKS = " \t\r\v\f"
"""What separates words; Python takes more characters for blanks."""
_WORD = re.compile(r"""(?:\\.|'[^']*'|"(?:\\.|[^"\\])*"|[^\s#\\'"])+|#.*|\S""", re.ASCII)
_QUOTING = re.compile(r"""'([^']*)'|\\(.)|["']""")
_FAMILY = re.compile(r"^(?:ipv[46]|tcp[46]?)@")
_FLAG = re.compile(
    r"agent-check|allow-0rtt|backup|check|check-(reuse-pool|send-proxy|sni-auto|ssl|via-socks4)|disabled|enabled|"
    r"force-.*|no-.*|non-stick|renegotiate|send-proxy(-v2(-ssl(-cn)?)?)?|sni-auto|ssl|ssl-reuse|stick|"
    r"strict-maxconn|tfo|tls-tickets"
)
"""Options of a server that have no value."""
_RANGE = re.compile(r"(?:([0-9]{1,6})-)?([0-9]{1,6})")


class ServerName(Struct, frozen=True, order=True):
    """The name of a server in commands."""

    backend: str
    server: str

    def __str__(self) -> str:
        """Return ``backend/server``."""
        return f"{self.backend}/{self.server}"


class ServerAddress(Struct, frozen=True, order=True):
    """A server and its address; `host` is None if it is not an IP address (HAProxy resolves it)."""

    name: ServerName
    host: str | None
    port: int


class Line(Struct, frozen=True):
    """A line that is not empty: its number from 1, its text and its words without a comment.

    `file` is "" for the file that the reader means anyway.
    """

    number: int
    text: str
    words: tuple[str, ...]
    file: str = ""

    @property
    def place(self) -> str:
        """Where it stands, for a person."""
        return f"line {self.number} of {self.file}" if self.file else f"line {self.number}"


class Section(Struct, frozen=True):
    """A section: its first line and the lines below; the lines above the first section have no keyword."""

    keyword: str
    name: str
    lines: tuple[Line, ...]
    header: Line = Line(0, "", ())

    def __str__(self) -> str:
        """Return the keyword and the name."""
        return f"{self.keyword} {self.name}".strip()


def split_words(line: str) -> tuple[str, ...]:
    """Return the words of a line, including quotes and escapes; a comment ends it."""
    words: list[str] = []
    for found in _WORD.finditer(line):
        if found[0].startswith("#"):
            break
        words.append(found[0])
    return tuple(words)


def unquoted(word: str) -> str:
    """Return a word without quotes and escapes, as HAProxy uses it; variables stay."""
    return _QUOTING.sub(lambda found: found[1] or found[2] or "", word)


@lru_cache(maxsize=2)  # a change reads the running file and the next one several times
def sections(content: bytes, file: str = "") -> tuple[Section, ...]:
    """Return the sections of a file, in order."""
    return tuple(_sections(content, file))


def _sections(content: bytes, file: str) -> Iterator[Section]:
    keyword, name, lines, header = "", "", list[Line](), Line(0, "", ())
    texts = content.decode("utf-8", "replace").split("\n")
    unknown = _unknown_headers(texts)
    for number, text in enumerate(texts, 1):
        words = split_words(text)
        if words and (words[0] in SECTIONS or number in unknown):
            if keyword or lines:
                yield Section(keyword, name, tuple(lines), header)
            is_unnamed = len(words) < 2 or (words[0] == "defaults" and words[1] == "from" and len(words) == 3)
            keyword, name, lines = words[0], "" if is_unnamed else unquoted(words[1]), []
            header = Line(number, text, words, file)
        elif words:
            lines.append(Line(number, text, words, file))
    if keyword or lines:
        yield Section(keyword, name, tuple(lines), header)


def _unknown_headers(texts: list[str]) -> frozenset[int]:
    """Return the numbers of lines that begin a section with a keyword that we do not know.

    Such a line is not indented, although the lines before and after it are.
    """
    full = [
        (number, text)
        for number, text in enumerate(texts, 1)
        if text.strip(BLANKS) and text.lstrip(BLANKS)[0] != "#"
    ]
    found: set[int] = set()
    for (_, before), (number, text), (_, after) in zip(full, full[1:], full[2:], strict=False):
        is_alone = before[0] in BLANKS and text[0] not in BLANKS and after[0] in BLANKS
        words = split_words(text)
        if is_alone and not _LINE.fullmatch(words[0]) and _HEADER.fullmatch(" ".join(words[:2])):
            found.add(number)
    return frozenset(found)


def configured_servers(content: bytes) -> tuple[ServerAddress, ...]:
    """Return the servers of all backends in a configuration that HAProxy accepts."""
    places = [
        ServerAddress(ServerName(section.name, words[1]), *_split_address(words[2]))
        for section, words in _server_lines(content)
    ]
    places += _templated_servers(content)
    return tuple(sorted(places, key=lambda place: (place.name, place.host or "", place.port)))


def weights(content: bytes) -> dict[ServerName, int]:
    """Return the weight in each server's line, `DEFAULT_WEIGHT` if none can be read."""
    found: dict[ServerName, int] = {}
    for section, words in _server_lines(content):
        text = server_options(words[3:]).get("weight", "")
        is_number = text.isdecimal() and len(text) <= 3
        found[ServerName(section.name, words[1])] = int(text) if is_number else DEFAULT_WEIGHT
    return found


def server_options(words: Sequence[str]) -> dict[str, str]:
    """Return the options of a server with their values, "" for one without; the last one of a name counts.

    A value may have the name of an option, as in ``cookie weight`` or ``on-error fastinter``.
    """
    rest = iter(words)
    return {word: "" if _FLAG.fullmatch(word) else next(rest, "") for word in rest}


def set_digest(blank: bytes) -> tuple[bytes, str]:
    """Return a file with its digest in place of `BLANK_DIGEST`, and that digest."""
    digest = file_digest(blank)
    return _BLANK_FIELD.sub(rb"\g<1>" + digest.encode(), blank), digest


def renew_digest(content: bytes) -> bytes:
    """Return a file that was changed with the digest that it has now."""
    return set_digest(_DIGEST_FIELD.sub(rb"\g<1>" + BLANK_DIGEST.encode(), content))[0]


def file_digest(content: bytes) -> str:
    """Return the SHA-256 (hex) of a file with its digest fields blanked, also of one read from a disk."""
    return sha256(_DIGEST_FIELD.sub(rb"\g<1>" + BLANK_DIGEST.encode(), content)).hexdigest()


def embedded_digest(content: bytes) -> str | None:
    """Return the digest that a file states, or None; in a file as we left it, it equals `file_digest`."""
    found = _MARKS_DIGEST.search(content) or _LB_DIGEST.search(content)
    return found[1].decode() if found else None


def digest_variable(content: bytes) -> str:
    """Return the variable in which a worker with this file has its digest."""
    return MARKS_VARIABLE if _MARKS_DIGEST.search(content) else DIGEST_VARIABLE


def count_digests(content: bytes) -> int:
    """Return how many lines of a file set its digest: one, in a file that can be verified."""
    return len(_LB_DIGEST.findall(content))


def is_ours(content: bytes) -> bool:
    """Return whether this program wrote all of `content` and it has not been changed since."""
    return count_digests(content) > 0 and embedded_digest(content) == file_digest(content)


def canonical_host(text: str) -> str | None:
    """Return an IP address in its canonical form, None if `text` is not one."""
    try:
        return str(ip_address(text))
    except ValueError:
        return None


def _server_lines(content: bytes, keyword: str = "server") -> Iterator[tuple[Section, tuple[str, ...]]]:
    """Yield the words of all lines with `keyword`, a name and something after it; others make no server."""
    for section in sections(content):
        if section.keyword in WITH_SERVERS:
            for line in section.lines:
                if line.words[0] == keyword and len(line.words) > 2:
                    yield section, (keyword, *map(unquoted, line.words[1:3]), *line.words[3:])


def _templated_servers(content: bytes) -> Iterator[ServerAddress]:
    """Yield what ``server-template PREFIX NUMBER`` (or ``FIRST-LAST``) makes; HAProxy finds the addresses."""
    for section, words in _server_lines(content, "server-template"):
        if (found := _RANGE.fullmatch(words[2])) is not None:
            first, last = (int(found[1] or 1), int(found[2]))
            _, port = _split_address(unquoted("".join(words[3:4])))
            for number in range(first, min(last, first + MAX_TEMPLATED - 1) + 1):
                yield ServerAddress(ServerName(section.name, f"{words[1]}{number}"), None, port)


def _split_address(text: str) -> tuple[str | None, int]:
    host, _, text_of_port = _FAMILY.sub("", text).rpartition(":")
    port = parse_port(text_of_port)
    # Without a plain number, as in `10.0.0.1:+1000`, HAProxy decides where the server is.
    return (canonical_host(host.strip("[]")), port) if port else (None, 0)
