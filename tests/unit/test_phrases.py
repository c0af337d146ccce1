"""Counts, lists and durations in messages."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.text.phrases import counted, duration_text, listed, shortened


@pytest.mark.parametrize(
    ("seconds", "text"), [(-5, "0 s"), (119.9, "119 s"), (120, "2 min"), (7200, "2 h"), (10**6, "11 d")]
)
def test_a_duration_has_one_unit(seconds, text):
    assert duration_text(seconds) == text


def test_a_long_list_says_how_many_names_are_omitted():
    assert listed(["a", "b"], 2) == "a, b"
    assert listed(["a", "b", "c"], 2, separator=",") == "a,b and 1 more"
    assert listed(["a"], 2, total=4) == "a and 3 more"


def test_only_a_count_of_one_is_singular():
    assert [counted(number, "server") for number in (0, 1, 2)] == ["0 servers", "1 server", "2 servers"]


def test_a_long_text_is_cut_between_words():
    assert shortened("the soak failed: 50% errors", 21) == "the soak failed..."
    assert shortened("x" * 30, 8) == "xxxxx..."


@given(st.text("ab ,", max_size=20), st.integers(0, 20))
def test_a_shortened_text_is_a_beginning_that_fits(text, limit):
    short = shortened(text, limit)
    assert len(short) <= limit
    assert text.startswith(short.removesuffix("..."))
    assert (short == text) is (len(text) <= limit)
