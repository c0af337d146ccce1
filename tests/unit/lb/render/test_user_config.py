"""Reading the parts of a hand-written haproxy.cfg that a take-over and the managed blocks need."""

import pytest

from lb.haproxy.config.user_config import InsertionPoint, UserConfig, has_conditions, is_socket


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


@pytest.mark.parametrize(
    ("lines", "end", "rules", "indent"),
    [
        ("", 1, 1, "    "),
        ("mode http", 2, 2, "    "),
        ("\tmode http; redirect prefix /; use-server a", 4, 2, "\t"),
        (" mode http; .if A; retries 1; http-request deny; .endif", 6, 2, " "),
        ("  mode http; .if A; retries 1", 2, 2, "  "),
    ],
)
def test_lines_are_inserted_outside_conditions_with_the_users_indentation(lines, end, rules, indent):
    file = UserConfig(f"backend web;{lines}".replace(";", "\n").encode())
    (section,) = file.sections
    assert file.end_of(section) == InsertionPoint(end, indent)
    assert file.rules_point(section) == InsertionPoint(rules, indent)


@pytest.mark.parametrize(
    ("text", "top", "in_global"),
    [
        ("", 0, None),
        ("# notice;;defaults;global; daemon", 2, 5),
        (".if A;global; daemon;.endif", 0, None),
        (".if A;global;.endif;global", 0, 4),
    ],
)
def test_global_lines_go_into_the_first_global_section_that_always_exists(text, top, in_global):
    file = UserConfig(text.replace(";", "\n").encode())
    point = file.global_insertion_point()
    assert (file.top(), point and point.above) == (InsertionPoint(top, ""), in_global)


def test_only_a_stats_socket_with_the_same_path_is_that_socket():
    text = (
        b"global\n stats socket unix@/a\n stats socket /b\n stats socket\n stats timeout /a\ndefaults\n log"
    )
    assert [is_socket(line, "/a") for line in UserConfig(text).global_lines()] == [True, False, False, False]
