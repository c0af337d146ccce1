"""Reading the parts of a hand-written haproxy.cfg that a take-over needs."""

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
def test_http_defaults_are_the_first_unnamed_section_in_http_mode_or_else_the_first(text, line):
    found = UserConfig(text.encode()).http_defaults()
    assert (found and found.header.number) == line


def test_conditional_block_that_spans_two_sections_affects_both():
    file = UserConfig(b"global\n .if 1\ndefaults\n .endif\nbackend b\n .notice x\n")
    assert [has_conditions(section) for section in file.sections] == [True, True, False]
