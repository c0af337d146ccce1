"""Tests of docs/protocol: its examples decode as shown, and every section that the code cites exists."""

import re

import msgpack
import pytest

from gossip.wire.codec import decode
from gossip.wire.keyring import Keyring
from gossip.wire.lzw import decompress
from gossip.wire.messages import PushPull, UserMessage
from gossip.wire.packet import unseal
from gossip.wire.serf_codec import decode_serf
from gossip.wire.stream import StreamReader
from tests.support.paths import ROOT

DOCUMENTS = sorted((ROOT / "docs/protocol").glob("*.md"))
VECTORS = "".join(path.read_text() for path in sorted((ROOT / "tests/vectors").glob("*.json")))
BLOCK = re.compile(r"^```hex (\w+)(.*)\n([^`]*?)((?:^=> .*\n)+)^```$", re.MULTILINE)
HEADING = re.compile(r"^##? (\d+(?:\.\d+)?)\.? ", re.MULTILINE)
CITATION = re.compile(r"(?:serf-wire|docs/protocol) (?:section )?(\d[\d., and]*)")
SOURCES = [path for package in ("gossip", "lb", "tests") for path in sorted((ROOT / package).rglob("*.py"))]


def examples():
    """Yield each hex example as a test parameter: its kind, options, bytes and documented decoding."""
    for document in DOCUMENTS:
        for number, found in enumerate(BLOCK.finditer(document.read_text()), start=1):
            kind, options, data, expected = found.groups()
            options = dict(option.split("=") for option in options.split())
            lines = [line.removeprefix("=> ") for line in expected.splitlines()]
            yield pytest.param(kind, options, bytes.fromhex(data), lines, id=f"{document.stem} {number}")


def as_documented(message):
    """Return `message` as the documents show it, with any Serf payload decoded."""
    if isinstance(message, UserMessage):
        return repr(decode_serf(message.payload))
    if isinstance(message, PushPull) and message.user_state:
        return repr([message.join, *message.nodes, decode_serf(message.user_state)])
    return repr(message)


def decoded(kind, options, data):
    keys = Keyring([bytes.fromhex(options["key"])]) if "key" in options else None
    label = options.get("label", "").encode()
    match kind:
        case "packet":
            return [as_documented(decode(part)) for part in unseal(data, encryption=keys, label=label)]
        case "stream" | "reply":
            reader = StreamReader(encryption=keys, label=label, header=b"" if kind == "reply" else None)
            reader.receive_data(data)
            return [as_documented(reader.next_event())]
        case "lzw":
            return [repr(decompress(data, 100))]
        case "ipc":
            unpacker = msgpack.Unpacker(raw=False)
            unpacker.feed(data)
            return [repr(item) for item in unpacker]


@pytest.mark.parametrize(("kind", "options", "data", "expected"), list(examples()))
def test_each_example_decodes_as_documented(kind, options, data, expected):
    assert decoded(kind, options, data) == expected
    assert data.hex() in VECTORS


def test_every_hex_block_is_tested():
    blocks = sum(document.read_text().count("```hex") for document in DOCUMENTS)
    assert blocks == len(list(examples())) >= 25


def sections():
    return {number for document in DOCUMENTS for number in HEADING.findall(document.read_text())}


def cited(text):
    """Yield the section numbers that `text` cites."""
    for citation in CITATION.findall(" ".join(text.split())):
        yield from re.findall(r"\d+(?:\.\d+)?", citation)


def test_every_section_that_a_docstring_cites_exists():
    known = sections()
    cites = {(str(path.relative_to(ROOT)), number) for path in SOURCES for number in cited(path.read_text())}
    assert len(cites) > 40
    assert {cite for cite in cites if cite[1] not in known} == set()


def test_citations_are_found_in_all_their_forms():
    text = "(serf-wire 1.2, 1.3) serf-wire section 7: x; (serf-wire 0.3 and\n6.1). Nine; docs/protocol 4.1."
    assert list(cited(text)) == ["1.2", "1.3", "7", "0.3", "6.1", "4.1"]


def test_sections_are_numbered_consecutively():
    for document in DOCUMENTS:
        if not document.stem[0].isdigit():
            continue
        first, *rest = HEADING.findall(document.read_text())
        assert first == document.stem.partition("-")[0]
        assert rest == [f"{first}.{number}" for number in range(1, len(rest) + 1)]


def test_contributing_links_to_the_specification():
    assert "docs/protocol" in (ROOT / "CONTRIBUTING.md").read_text()
