"""Parsing of haproxy.cfg: words, sections, servers, weights and the digest."""

import pytest

from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.config.parser import (
    BLANK_DIGEST,
    configured_servers,
    count_digests,
    file_digest,
    find_digest,
    is_unedited_generated,
    sections,
    set_digest,
    split_words,
)
from tests.integration.lb.haproxy.addresses import server_address

CONFIG = b"""global
    setenv LB_DIGEST 00
defaults
    default-server check
frontend web
    bind *:80
backend web
    server b 10.0.0.2:80 id 1 check
    server a [fd00::01]:81
\tserver named example.org:82 check
    server\n    server lonely\n    server-template t 1-3 example.org:82
    # server c 10.0.0.3:80
backend \xff
    server d 10.0.0.4
listen both
    bind *:81
    server e 10.0.0.5:80
userlist u
    server no 10.0.0.6:80
"""


def test_servers_are_parsed_per_backend() -> None:
    huge = CONFIG.replace(b":80\nuserlist", b":" + b"9" * 5000 + b"\nuserlist")
    assert server_address("e", None, 0, "both") in configured_servers(huge)
    assert configured_servers(CONFIG) == (
        server_address("e", "10.0.0.5", 80, "both"),
        server_address("a", "fd00::1", 81),
        server_address("b", "10.0.0.2", 80),
        server_address("named", None, 82),
        *(server_address(f"t{number}", None, 82) for number in (1, 2, 3)),
        server_address("d", None, 0, "\ufffd"),
    )


@pytest.mark.parametrize(
    ("line", "words"),
    [
        ("  bind *:80  # comment", ("bind", "*:80")),
        ("acl x path /a#b", ("acl", "x", "path", "/a")),
        ("log-format 'a # b' c", ("log-format", "'a # b'", "c")),
        ('http-request set-header X "a \\" # b"', ("http-request", "set-header", "X", '"a \\" # b"')),
        ("a\\ b\\# c", ("a\\ b\\#", "c")),
        ("it's open", ("it", "'", "s", "open")),
        ("# all of it", ()),
        ("", ()),
    ],
)
def test_words_end_at_whitespace_and_comments_except_inside_quotes(line: str, words: tuple[str, ...]) -> None:
    assert split_words(line) == words


def test_sections_keep_their_lines_and_line_numbers() -> None:
    text = b"# head\nstray\nglobal\n  daemon # why\n\n  log x\ndefaults\nbackend  a from b\n server s h:1\n"
    found = [(str(s), [(line.number, line.words[0]) for line in s.lines]) for s in sections(text)]
    assert found == [
        ("", [(2, "stray")]),
        ("global", [(4, "daemon"), (6, "log")]),
        ("defaults", []),
        ("backend a", [(9, "server")]),
    ]


def test_weights_are_read_from_server_lines() -> None:
    lines = (
        *("a 10.0.0.1:1 weight 7 check", "b 10.0.0.1:2", "c 10.0.0.1:3 weight", "d 10.0.0.1:4 weight x"),
        *(
            "weight 10.0.0.1:5 check weight 8",
            "e 10.0.0.1:6 cookie weight ssl weight 9",
            "f :1 cookie weight",
        ),
    )
    text = "backend web\n" + "".join(f" server {line}\n" for line in lines)
    found = {name.server: line.weight for name, line in parse_config(text.encode()).servers.items()}
    assert found == {"a": 7, "b": 100, "c": 100, "d": 100, "weight": 8, "e": 9, "f": 100}


BLANK = f"# digest {BLANK_DIGEST}\nglobal\n    setenv LB_DIGEST {BLANK_DIGEST}\n".encode()


def test_embedded_digest_of_a_generated_file_matches_its_content() -> None:
    content = set_digest(BLANK)
    assert find_digest(content)[1] == file_digest(content)
    assert content.count(file_digest(content).encode()) == 2
    assert is_unedited_generated(content)
    assert not is_unedited_generated(content + b"# edited\n")
    assert count_digests(content) == 1


@pytest.mark.parametrize("behind", [" ", "\t# ours", "# ours", "\r"])
def test_digest_line_may_end_with_whitespace_or_a_comment(behind: str) -> None:
    text = BLANK.decode().replace("LB_DIGEST ", "LB_DIGEST  ").removesuffix("\n") + f"{behind}\n"
    content = set_digest(text.encode())
    assert find_digest(content)[1] == file_digest(content)
    assert count_digests(content) == 1
    assert is_unedited_generated(content)
    edited = set_digest(BLANK).removesuffix(b"\n") + f"{behind}\n".encode()
    assert count_digests(edited) == 1
    assert not is_unedited_generated(edited)


def test_only_haproxys_whitespace_characters_separate_words() -> None:
    assert split_words("\x1e a\xa0b\x0bc") == ("\x1e", "a\xa0b", "c")


@pytest.mark.parametrize("content", [b"", b"global\n", b"global\n    setenv LB_DIGEST none\n"])
def test_external_file_has_no_digest(content: bytes) -> None:
    assert find_digest(content)[1] is None
    assert not is_unedited_generated(content)
    assert count_digests(content) == 0


NEW = """global
    maxconn 10
# a section of HAProxy 4

shiny-new one
    # its lines
    maxconn 99
another
    on

defaults
    mode http
timeout client 5s
    retries 1
maxconn 7
    retries 2
frontend f
bind :80
option x
"""


def test_unknown_sections_are_recognized_by_indentation() -> None:
    found = {str(section): [line.words[0] for line in section.lines] for section in sections(NEW.encode())}
    assert found == {
        "global": ["maxconn"],
        "shiny-new one": ["maxconn"],
        "another": ["on"],
        "defaults": ["mode", "timeout", "retries", "maxconn", "retries"],
        "frontend f": ["bind", "option"],
    }


@pytest.mark.parametrize(
    "line", ["default-server ssl", "hash-type consistent", "stick on src", "retry-on none"]
)
def test_backend_line_without_indentation_starts_no_section(line: str) -> None:
    assert len(sections(f"backend web\n mode http\n{line}\n retries 3\n".encode())) == 1


def test_duplicate_server_names_are_parsed() -> None:
    content = b"backend web\n server a localhost:80\n server a 10.0.0.1:80\n server a 10.0.0.1:" + b"9" * 5000
    assert [server_address.host for server_address in configured_servers(content)] == [None, None, "10.0.0.1"]
