"""The command reference in the documentation matches the programs' help."""

import re

import click

from tests.compat.surface import every_command
from tests.tools.command_reference import PATH, PROGRAMS, reference


def test_command_reference_is_up_to_date():
    assert PATH.read_text() == reference(), "run: python -m tests.tools.command_reference"


def test_help_shows_ranges_in_words():
    commands = [command for name, program in PROGRAMS.items() for _, command in every_command(name, program)]
    text = " ".join(word for command in commands for word in click.Context(command).get_help().split())
    assert "[at least 3]" in text
    assert "[default: 0; 0 to 255]" in text
    assert re.findall(r"\bx[<>]\S+", text) == []


def test_every_command_that_is_not_hidden_has_a_section():
    headings = {line.lstrip("# ") for line in PATH.read_text().splitlines() if line.startswith("##")}
    commands = [each for name, program in PROGRAMS.items() for each in every_command(name, program)]
    assert headings - {"Shared flags"} == {path for path, command in commands if not command.hidden}
