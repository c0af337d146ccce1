"""Managed blocks are inserted into and removed from a user-managed file without changing the user's lines."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.errors import ConfigError
from lb.haproxy.config.managed_block import (
    BEGIN,
    END,
    extract_managed_lines,
    has_managed_block,
    insert_managed_blocks,
    make_managed_block,
    remove_managed_blocks,
    unmark_blocks,
)
from lb.haproxy.config.parser import BLANK_DIGEST
from lb.haproxy.render.managed_block_renderer import ManagedBlockRenderer
from lb.haproxy.render.render_config import RenderConfig
from tests.unit.lb.render.sample_configs import plan

owned_lines = st.lists(st.binary(max_size=20).filter(lambda b: b"\n" not in b and b"gossip-lb:" not in b))
parts = st.dictionaries(st.integers(0, 12), st.lists(st.sampled_from(["server a 10.0.0.1:80", "retries 3"])))


@given(owned_lines, parts)
def test_inserting_and_removing_blocks_restores_the_original_file(
    lines: list[bytes], added: dict[int, list[str]]
) -> None:
    base = b"".join(line + b"\n" for line in lines)
    merged = insert_managed_blocks(base, {at: make_managed_block(texts, "  ") for at, texts in added.items()})
    assert remove_managed_blocks(merged) == base
    assert has_managed_block(merged) == any(texts for at, texts in added.items() if at <= len(lines))


def test_truncated_file_is_rejected() -> None:
    with pytest.raises(ConfigError, match="no line break"):
        insert_managed_blocks(b"backend web", {})


@pytest.mark.parametrize(
    ("text", "words"),
    [
        (f"a\n{BEGIN}\nb\n", "line 2: .* has no end"),
        (f"{BEGIN}\n{BEGIN}\n{END}\n", "line 1: .* has no end"),
        (f"a\n  {END}\n", "line 2: .* has no beginning"),
    ],
)
def test_block_with_a_missing_marker_is_rejected(text: str, words: str) -> None:
    with pytest.raises(ConfigError, match=words):
        remove_managed_blocks(text.encode())


FILE = f"""global
    maxconn 10
    {BEGIN}
    setenv GOSSIP_LB_MARKS {BLANK_DIGEST}
    stats socket /run/a.sock level admin
    {END}
backend b
    balance first
    {BEGIN} (any words)
    load-server-state-from-file local
    server-state-file-name /run/state
    server a 10.0.0.1:80 check
    {END}
""".encode()


@pytest.mark.parametrize("indent", ["\t", "\x0b ", "\x1e", "\x85", "\u2003"])
def test_markers_are_found_at_any_indentation(indent: str) -> None:
    text = f"backend nodes\n{indent}balance first\n"
    content = ManagedBlockRenderer(text.encode(), ("nodes",), RenderConfig()).render(plan("a"))
    assert remove_managed_blocks(content) == text.encode()
    assert not has_managed_block(unmark_blocks(content))


def test_managed_lines_are_extracted_with_their_section_headers() -> None:
    assert extract_managed_lines(FILE).decode().split("\n")[-5:] == [
        "backend b",
        "    load-server-state-from-file local",
        "    server-state-file-name /run/state",
        "    server a 10.0.0.1:80 check",
        "",
    ]


def test_unmarked_file_keeps_its_servers() -> None:
    assert unmark_blocks(FILE).decode() == (
        "global\n    maxconn 10\n    stats socket /run/a.sock level admin\n"
        "backend b\n    balance first\n    server a 10.0.0.1:80 check\n"
    )
