"""What a person's file says, for those who ask before they replace it."""

import pytest

from lb.haproxy.config.user_config import UserConfig, has_conditions


@pytest.mark.parametrize(
    ("text", "line"),
    [
        ("defaults\n mode tcp\ndefaults\n mode http\n", 3),
        ("defaults named\n mode http\ndefaults\n retries 1\ndefaults\n", 3),
        ("global\n", None),
    ],
)
def test_the_defaults_for_http_are_the_first_unnamed_ones_that_say_so_or_the_first_at_all(text, line):
    found = UserConfig(text.encode()).http_defaults()
    assert (found and found.header.number) == line


def test_a_block_that_spans_two_sections_is_a_condition_of_both():
    file = UserConfig(b"global\n .if 1\ndefaults\n .endif\nbackend b\n .notice x\n")
    assert [has_conditions(section) for section in file.sections] == [True, True, False]
