"""Parses the text of haproxy.cfg: sections, servers and gossip-lb's digest. No I/O.

This is the project's only parser for the format, which section 2.1 of HAProxy's configuration manual defines.
A section starts with a keyword. Each line is split into words at whitespace that is neither quoted nor
escaped, and ``#`` starts a comment. Parsing never fails, because HAProxy decides what is valid. Bytes that
are not UTF-8 become U+FFFD.

The digest is the SHA-256 of the whole file, computed with the digest fields set to `BLANK_DIGEST`. A
``setenv`` line stores it in the file. That line shows whether the file was edited after gossip-lb wrote it,
and lets a running worker report which file it loaded.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from hashlib import sha256
from ipaddress import ip_address
from itertools import takewhile

from msgspec import Struct

from gossip.text.host_port import parse_port
from lb.policy.view import ServerName

BLANK_DIGEST = "0" * 64
DIGEST_VARIABLE = "LB_DIGEST"
"""The environment variable that holds the digest of a fully generated haproxy.cfg."""
MANAGED_BLOCK_DIGEST_VARIABLE = "GOSSIP_LB_MARKS"
"""The environment variable that holds the digest of a user-managed haproxy.cfg.

It must differ from `DIGEST_VARIABLE`, which marks a file that gossip-lb may overwrite without a backup.
"""
DIGEST_LINES = (("setenv", DIGEST_VARIABLE), ("setenv", MANAGED_BLOCK_DIGEST_VARIABLE))
"""The first two words of a line that sets the digest."""
NOT_UTF_8 = "\ufffd"
"""The character that replaces bytes that are not valid UTF-8."""
DEFAULT_WEIGHT = 100
"""The weight of a generated ``server`` line that has no ``weight`` option."""
COOKIE_KEY = "gossip-lb"
"""HAProxy hashes this key with a server's address. All load balancers must compute the same cookie values."""
WAIT_NAME = "lb:wait"
"""The name of the listener in which requests wait, and of the backup servers that lead there.

No member or backend can have this name. Whatever reads servers or backends skips it.
"""
SECTIONS = frozenset(
    (
        *("global", "defaults", "frontend", "backend", "listen", "peers", "resolvers", "userlist", "mailers"),
        *("program", "cache", "ring", "http-errors", "log-forward", "fcgi-app", "crt-store", "traces"),
        *("log-profile", "acme", "healthcheck"),
    )
)
"""The section keywords of HAProxy 2.6 to 3.3. `sections` recognizes newer keywords by indentation."""
BACKEND_SECTIONS = ("backend", "listen")
"""The keywords of the sections that define backend servers."""
CONDITIONAL_DEPTH = {".if": 1, ".elif": 0, ".else": 0, ".endif": -1}
"""How each directive changes the nesting depth of ``.if`` blocks.

Other directives that start with a dot, such as ``.notice``, are treated as ordinary lines.
"""
MAX_TEMPLATE_SERVERS = 10_000
"""The maximum number of servers that one ``server-template`` line is expanded to."""

_HEADER = re.compile(r"[a-z][a-z-]*( [A-Za-z_][A-Za-z0-9_.:-]*)?")
_DIRECTIVE = re.compile(
    r"acl|balance|bind|chroot|cookie|daemon|default_backend|email-alert|error(file|files|loc)|filter|group|"
    r"http-(check|request|response|reuse)|log|lua-.*|mode|monitor-.*|no|option|quiet|resetenv|server|setenv|"
    r"ssl-.*|stats|tcp-(check|request|response)|timeout|unsetenv|use_backend|user|"
    r"compression|default-server|dynamic-cookie-key|hash-type|http-after-response|redirect|retry-on|"
    r"server-template|stick|stick-table|use-server"
)
"""Matches common directives, so that an unindented directive is not taken for an unknown section header."""

_SETENV = rb"^[ \t]*setenv[ \t]+%s[ \t]+\"?"
_AFTER_DIGEST = rb"(?=\"?[ \t]*(?:#.*)?\r?$)"
"""Matches what may follow the digest on its line. The line is still recognized if a user adds a comment."""
_DIGEST_FIELD = re.compile(
    rb"(" + _SETENV % rb"(?:LB_DIGEST|GOSSIP_LB_MARKS)" + rb"|^# digest )[0-9a-f]{64}" + _AFTER_DIGEST,
    re.MULTILINE,
)
_BLANK_FIELD = re.compile(_DIGEST_FIELD.pattern.replace(b"[0-9a-f]{64}", BLANK_DIGEST.encode()), re.MULTILINE)
_LB_DIGEST = re.compile(_SETENV % rb"LB_DIGEST" + rb"([0-9a-f]{64})" + _AFTER_DIGEST, re.MULTILINE)
_MARKS_DIGEST = re.compile(_SETENV % rb"GOSSIP_LB_MARKS" + rb"([0-9a-f]{64})" + _AFTER_DIGEST, re.MULTILINE)
WHITESPACE = " \t\r\v\f"
"""The characters that HAProxy treats as whitespace. Python's definition includes more characters."""
_WORD = re.compile(r"""(?:\\.|'[^']*'|"(?:\\.|[^"\\])*"|[^\s#\\'"])+|#.*|\S""", re.ASCII)
_NOT_PLAIN = re.compile(r"""[^\t -~]|[#\\'"]""")
_OCTET = r"(?:25[0-5]|2[0-4][0-9]|1[0-9][0-9]|[1-9]?[0-9])"
_IPV4 = re.compile(rf"{_OCTET}\.{_OCTET}\.{_OCTET}\.{_OCTET}")
_QUOTING = re.compile(r"""'([^']*)'|\\(.)|["']""")
_FAMILY = re.compile(r"^(?:ipv[46]|tcp[46]?)@")
_FLAG = re.compile(
    r"agent-check|allow-0rtt|backup|check|check-(reuse-pool|send-proxy|sni-auto|ssl|via-socks4)|disabled|enabled|"
    r"force-.*|no-.*|non-stick|renegotiate|send-proxy(-v2(-ssl(-cn)?)?)?|sni-auto|ssl|ssl-reuse|stick|"
    r"strict-maxconn|tfo|tls-tickets"
)
"""Matches the server options that take no value."""
_RANGE = re.compile(r"(?:([0-9]{1,6})-)?([0-9]{1,6})")


class ServerAddress(Struct, frozen=True, order=True, gc=False):
    """A server's name and address. `host` is None if HAProxy has to resolve the address."""

    name: ServerName
    host: str | None
    port: int


class Line(Struct, frozen=True, gc=False):
    """A non-empty line: its number (starting at 1), its text, and its words without the comment.

    `file` is "" for a line of the main configuration file.
    """

    number: int
    text: str
    words: tuple[str, ...]
    file: str = ""

    @property
    def directive(self) -> str:
        """The line without its comment, and with single spaces."""
        return " ".join(self.words)

    @property
    def location(self) -> str:
        """The line's location, formatted for messages."""
        return f"line {self.number} of {self.file}" if self.file else f"line {self.number}"


class Section(Struct, frozen=True):
    """A section's header and lines. Lines above the first header form a section with an empty `keyword`."""

    keyword: str
    name: str
    lines: tuple[Line, ...]
    header: Line = Line(0, "", ())

    def __str__(self) -> str:
        """Return the keyword and the name."""
        return f"{self.keyword} {self.name}".strip()

    def has_server(self, line: Line, keyword: str = "server") -> bool:
        """Return whether `line` of this section defines a backend server with `keyword`."""
        is_server = self.keyword in BACKEND_SECTIONS and line.words[0] == keyword and len(line.words) > 2
        return is_server and line.words[1] != WAIT_NAME


def split_words(line: str) -> tuple[str, ...]:
    """Split a line into words, keeping quotes and escapes and dropping any comment."""
    if not _NOT_PLAIN.search(line):
        return tuple(line.split())
    return tuple(takewhile(lambda word: not word.startswith("#"), _WORD.findall(line)))


def unquoted(word: str) -> str:
    """Remove quotes and escapes from a word, as HAProxy does. Variables are not expanded."""
    return _QUOTING.sub(lambda found: found[1] or found[2] or "", word)


def sections(content: bytes, file: str = "") -> tuple[Section, ...]:
    """Return the sections of a file, in order."""
    found = []
    keyword, name, lines, header = "", "", list[Line](), Line(0, "", ())
    texts = content.decode("utf-8", "replace").split("\n")
    unknown = _unknown_headers(texts)
    for number, text in enumerate(texts, 1):
        words = split_words(text)
        if words and (words[0] in SECTIONS or number in unknown):
            if keyword or lines:
                found.append(Section(keyword, name, tuple(lines), header))
            is_unnamed = len(words) < 2 or (words[0] == "defaults" and words[1] == "from" and len(words) == 3)
            keyword, name, lines = words[0], "" if is_unnamed else unquoted(words[1]), []
            header = Line(number, text, words, file)
        elif words:
            lines.append(Line(number, text, words, file))
    if keyword or lines:
        found.append(Section(keyword, name, tuple(lines), header))
    return tuple(found)


def global_lines(found: Iterable[Section]) -> Iterator[Line]:
    """Yield the lines of all ``global`` sections in `found`."""
    return (line for section in found if section.keyword == "global" for line in section.lines)


def _unknown_headers(texts: list[str]) -> frozenset[int]:
    """Return the numbers of the lines that start a section whose keyword is not in `SECTIONS`.

    Such a header is recognized as an unindented line between two indented lines.
    """
    content_lines = [
        (number, text)
        for number, text in enumerate(texts, 1)
        if text.strip(WHITESPACE) and text.lstrip(WHITESPACE)[0] != "#"
    ]
    found: set[int] = set()
    for (_, before), (number, text), (_, after) in zip(
        content_lines, content_lines[1:], content_lines[2:], strict=False
    ):
        is_outdented = before[0] in WHITESPACE and text[0] not in WHITESPACE and after[0] in WHITESPACE
        words = split_words(text) if is_outdented else ()
        if words and not _DIRECTIVE.fullmatch(words[0]) and _HEADER.fullmatch(" ".join(words[:2])):
            found.add(number)
    return frozenset(found)


def configured_servers(content: bytes) -> tuple[ServerAddress, ...]:
    """Return the servers of all backends in a configuration that HAProxy accepts."""
    found = sections(content)
    servers = [server_address(section.name, words) for section, words in _server_lines(found)]
    servers += templated_servers(found)
    return tuple(sorted(servers, key=lambda s: (s.name.backend, s.name.server, s.host or "", s.port)))


def server_address(backend: str, words: Sequence[str]) -> ServerAddress:
    """Return the server that a ``server`` line of at least three `words` defines in `backend`."""
    return ServerAddress(ServerName(backend, unquoted(words[1])), *split_address(unquoted(words[2])))


def server_options(words: Sequence[str]) -> dict[str, str]:
    """Return a server's options and their values. An option that takes no value maps to "".

    If an option is repeated, the last value wins. A value can look like an option name, as in ``cookie
    weight`` or ``on-error fastinter``.
    """
    rest = iter(words)
    return {word: "" if _FLAG.fullmatch(word) else next(rest, "") for word in rest}


def set_digest(blank: bytes) -> bytes:
    """Return `blank` with each `BLANK_DIGEST` replaced by the file's digest."""
    return _fill(_BLANK_FIELD, file_digest(blank), blank)


def renew_digest(content: bytes) -> bytes:
    """Return `content` with its digest fields updated to match the rest of the file."""
    return set_digest(_fill(_DIGEST_FIELD, BLANK_DIGEST, content))


def file_digest(content: bytes) -> str:
    """Compute the digest of `content` in hex. The current value of its digest fields is ignored."""
    return sha256(_fill(_DIGEST_FIELD, BLANK_DIGEST, content)).hexdigest()


def _fill(field: re.Pattern[bytes], digest: str, content: bytes) -> bytes:
    return field.sub(rb"\g<1>" + digest.encode(), content)


def find_digest(content: bytes) -> tuple[str, str | None]:
    """Return the variable that holds the digest of `content`, and the value that `content` gives it."""
    if MANAGED_BLOCK_DIGEST_VARIABLE.encode() in content and (found := _MARKS_DIGEST.search(content)):
        return MANAGED_BLOCK_DIGEST_VARIABLE, found[1].decode()
    found = _LB_DIGEST.search(content)
    return DIGEST_VARIABLE, found[1].decode() if found else None


def count_digests(content: bytes) -> int:
    """Return how many lines set `DIGEST_VARIABLE`. A generated file needs exactly one to be verifiable."""
    return len(_LB_DIGEST.findall(content))


def is_unedited_generated(content: bytes) -> bool:
    """Return whether gossip-lb generated all of `content` and the file has not been edited since."""
    return count_digests(content) > 0 and find_digest(content)[1] == file_digest(content)


def canonical_host(text: str) -> str | None:
    """Return the canonical form of an IP address, or None if `text` is not an IP address."""
    if _IPV4.fullmatch(text):
        return text
    try:
        return str(ip_address(text))
    except ValueError:
        return None


def _server_lines(
    found: Sequence[Section], keyword: str = "server"
) -> Iterator[tuple[Section, tuple[str, ...]]]:
    """Yield the section and words of each line that defines a server with `keyword`."""
    for section in found:
        for line in section.lines:
            if section.has_server(line, keyword):
                yield section, line.words


def templated_servers(found: Sequence[Section]) -> Iterator[ServerAddress]:
    """Yield the servers that ``server-template PREFIX NUMBER`` (or ``FIRST-LAST``) creates.

    Their `host` is None, because HAProxy resolves their addresses.
    """
    for section, words in _server_lines(found, "server-template"):
        if (numbers := _RANGE.fullmatch(unquoted(words[2]))) is not None:
            first, last = (int(numbers[1] or 1), int(numbers[2]))
            _, port = split_address(unquoted("".join(words[3:4])))
            for number in range(first, min(last, first + MAX_TEMPLATE_SERVERS - 1) + 1):
                yield ServerAddress(ServerName(section.name, f"{unquoted(words[1])}{number}"), None, port)


def split_address(text: str) -> tuple[str | None, int]:
    """Return the IP address and the port in a server's address. A host name or a variable gives None."""
    host, _, port_text = _FAMILY.sub("", text).rpartition(":")
    port = parse_port(port_text)
    # If the port is not a plain number, as in `10.0.0.1:+1000`, only HAProxy knows the address.
    return (canonical_host(host.strip("[]")), port) if port else (None, 0)
