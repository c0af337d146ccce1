"""Which command lines start an application without click."""

import pytest

from gossip.run.command import command_in


@pytest.mark.parametrize(
    ("line", "command"),
    [
        ("run -- -x --", "-x --"),
        ("run app", "app"),
        ("run app --help", "app --help"),
        ("run --help", ""),
        ("run --", ""),
        ("run", ""),
        ("join host", ""),
    ],
)
def test_command_follows_run_and_an_optional_separator(line, command):
    assert command_in(line.split()) == command.split()
