"""Counts, lists and durations in messages."""

import pytest

from gossip.phrases import counted, duration_text, listed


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
