"""Every interface that the last release's manual documents still exists and has the same meaning.

`baseline/*.json` describes those interfaces. Additions are always allowed. Any other change needs an entry in
`intended.toml`.
"""

import json
import tomllib
from collections.abc import Callable
from pathlib import Path

import pytest

from gossip.cli.commands import cli
from gossip.cli.main import run
from lb.cli import run as run_balancer
from lb.cli.program import cli as balancer
from tests.compat import surface
from tests.compat.comparison import accepts, differences

INTENDED = tomllib.loads(Path(__file__).with_name("intended.toml").read_text())
RELEASED = {
    part: json.loads((surface.BASELINE / f"{part.__name__}.json").read_text()) for part in surface.PARTS
}


def present(part: Callable[[], dict[str, object]]) -> dict[str, object]:
    """Return the current interfaces. A Python name may have moved, provided that its import still works."""
    if part is not surface.names:
        return part()
    found = {}
    for name in RELEASED[part]:
        try:
            found[name] = surface.describe(surface.resolve(name))
        except (ImportError, AttributeError):
            continue
    return found


@pytest.mark.parametrize("part", surface.PARTS, ids=lambda part: part.__name__)
def test_released_interfaces_are_unchanged(part):
    changed = dict(differences(RELEASED[part], present(part), part.__name__))
    intended = {path for path in INTENDED if path.startswith(f"{part.__name__}/")}
    assert {path: now for path, now in changed.items() if path not in intended} == {}
    assert intended - changed.keys() == set(), "remove these entries of intended.toml"


@pytest.mark.parametrize(
    ("then", "now", "is_accepted"),
    [
        ("(a, b=...)", "(a, b=..., *, c=...)", True),
        ("(a, b=...)", "(a, b)", False),
        ("(a, b)", "(b, a)", False),
        ("(a, b)", "(a)", False),
        ("(a, *, now)", "(a, now)", True),
        ("(a, now)", "(a, *, now)", False),
        ("(a)", "(a, b)", False),
        ("(a)", "(renamed)", False),
    ],
)
def test_a_function_may_only_accept_more_calls(then, now, is_accepted):
    assert accepts(now, then) is is_accepted


@pytest.mark.parametrize(
    ("top", "start"), [(cli, run), (balancer, run_balancer)], ids=["gossip", "gossip-lb"]
)
def test_every_command_takes_its_flags_with_one_dash(top, start, capsys):
    for path, _ in surface.every_command("", top):
        assert start([*path.split(), "-help"]) == 0, path
        assert capsys.readouterr().out.startswith("Usage: "), path


def test_every_documented_log_key_occurs_in_the_source():
    texts = surface.literals()
    messages = surface.logs().values()
    keys = {word for about in messages for key in about["keys"] for word in key.split("=")}
    assert keys - texts - surface.keywords() == set()
