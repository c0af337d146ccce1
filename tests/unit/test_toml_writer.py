"""A value that is written as TOML fits on one line, and parses back to the same value."""

import tomllib

from hypothesis import example, given
from hypothesis import strategies as st

from gossip.text.toml_writer import inline_text

TEXT = st.text(st.characters(exclude_categories=["Cs"]), max_size=8)
SCALARS = st.one_of(
    TEXT, st.booleans(), st.integers(-(2**62), 2**62), st.floats(allow_nan=False, allow_infinity=False)
)
KEYS = TEXT.filter(bool)
INLINE = st.recursive(
    SCALARS,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(KEYS, inner, max_size=3),
    max_leaves=6,
)


@given(INLINE)
@example([{"text": "x" * 200, "list": [1, 2]}, {}])
@example(["[\n", ",\n]", "]]\n"])
def test_value_round_trips_in_one_line(value):
    text = inline_text(value)
    assert "\n" not in text
    assert tomllib.loads(f"a = {text}  # origin") == {"a": value}


def test_arrays_and_tables_are_written_as_a_user_writes_them():
    assert inline_text([{"binds": ["a", "b"], "tls": True}, []]) == '[{ binds = ["a", "b"], tls = true }, []]'
