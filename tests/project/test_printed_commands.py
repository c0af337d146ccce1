"""Each command that we print for the user to run gets its variable parts from `command_line`.

Other members choose their names and tags, and an operator pastes our advice into a root shell.
"""

import ast
import re
import shlex
from collections.abc import Iterator

import pytest

from gossip.cli.commands import cli as gossip_cli
from gossip.text.shell import command_line, operands
from lb.cli.program import cli as lb_cli
from tests.support.paths import ROOT

VALUE = "\0"
"""Stands for an interpolated value."""
SUBCOMMANDS = {
    "gossip": gossip_cli.list_commands(None),
    "gossip-lb": lb_cli.list_commands(None),
    "docker": [
        "compose",
        "exec",
        "inspect",
        "kill",
        "logs",
        "network",
        "restart",
        "rm",
        "run",
        "start",
        "stop",
    ],
}
COMMAND = "|".join(f"{program} (?:{'|'.join(names)})" for program, names in SUBCOMMANDS.items())
UNQUOTED = re.compile(rf"(?<![\w/.-])(?:{COMMAND})(?: [\w=./@-]*)*{VALUE}")
"""A command that reaches a value before a quote or a punctuation mark ends it."""
FORMAT_FIELD = re.compile(r"\{[\w.]*\}|%s")


def text_of(node: ast.AST) -> str:
    """Return the text that an expression builds, with `VALUE` for each variable part."""
    match node:
        case ast.Constant(value=str(text)):
            return FORMAT_FIELD.sub(VALUE, text)
        case ast.JoinedStr(values=parts):
            return "".join(map(text_of, parts))
        case ast.BinOp(left=left, op=ast.Add(), right=right):
            return text_of(left) + text_of(right)
    return VALUE


def offending_lines(source: str) -> Iterator[int]:
    for node in ast.walk(ast.parse(source)):
        if UNQUOTED.search(text_of(node)):
            yield node.lineno
        match node:
            case ast.Attribute(value=ast.Name(id="shlex"), attr="join" | "quote"):
                yield node.lineno
            case ast.ImportFrom(module="shlex", names=names) if {"join", "quote"} & {n.name for n in names}:
                yield node.lineno


def test_source_builds_no_command_from_unquoted_values():
    paths = {path for package in ("gossip", "lb") for path in (ROOT / package).rglob("*.py")}
    paths.remove(ROOT / "gossip/text/shell.py")
    found = {
        f"{path.relative_to(ROOT)}:{line}" for path in paths for line in offending_lines(path.read_text())
    }
    assert sorted(found) == [], "build these commands with gossip.text.shell.command_line"


@pytest.mark.parametrize(
    ("source", "is_found"),
    [
        ("""f"see 'gossip explain {name}'" """, True),
        ("""f"run: gossip force-leave --prune {name}" """, True),
        ("""f"gossip undrain{flags}" """, True),
        ("""f"docker logs --tail=9 {container}" """, True),
        (""" "gossip-lb undrain " + name """, True),
        (""" "gossip-lb undrain {member}".format(member=name) """, True),
        (""" "gossip rtt %s" % name """, True),
        ("shlex.quote(name)", True),
        ("""f"run 'gossip doctor' on {name}" """, False),
        ("""f"gossip-lb demo: {error}" """, False),
        ("""f"run: {command_line('gossip', 'explain', name)}" """, False),
    ],
)
def test_search_finds_each_way_to_build_a_command(source, is_found):
    assert any(offending_lines(source.strip())) == is_found


@pytest.mark.parametrize("name", ["web-1", "web-2;reboot", "-web", "--prune", "--", "a 'b'", ""])
def test_pasted_command_gets_any_name_as_its_argument(name):
    _, subcommand, *arguments = shlex.split(command_line("gossip", "force-leave", *operands(name)))
    parsed = gossip_cli.get_command(None, subcommand).make_context(subcommand, arguments).params
    assert (parsed["node"], parsed["prune"]) == (name, False)
