"""Every interface of a released version still exists and has the same meaning.

`released/COMMIT/*.json` describes each release's interfaces. Additions are always allowed. Any other change
needs an entry in `changes.toml` that names the bug which the change fixes.
"""

import json
import tomllib
from collections.abc import Callable
from itertools import chain
from pathlib import Path

import pytest

from gossip.agent.config import AgentConfig
from gossip.cli.commands import cli
from gossip.cli.main import run
from gossip.settings.setting import settings_of
from lb.cli import run as run_balancer
from lb.cli.program import cli as balancer
from lb.settings.config import LbConfig
from tests.compat import surface
from tests.compat.comparison import accepts, differences

HERE = Path(__file__).parent
CHANGES = tomllib.loads((HERE / "changes.toml").read_text())

VERSIONS = sorted((HERE / "released").iterdir())
RELEASED = {
    part: [
        json.loads(file.read_text()) for each in VERSIONS if (file := each / f"{part.__name__}.json").exists()
    ]
    for part in surface.PARTS
}
"""The interfaces of each release, by part. The first release has no `balancer` part."""


def present(part: Callable[[], dict[str, object]]) -> dict[str, object]:
    """Return the current interfaces. A Python name may have moved, provided that its import still works."""
    if part is not surface.names:
        return part()
    found = {}
    for name in set().union(*RELEASED[part]):
        try:
            found[name] = surface.describe(surface.resolve(name))
        except (ImportError, AttributeError):
            continue
    return found


@pytest.mark.parametrize("part", surface.PARTS, ids=lambda part: part.__name__)
def test_released_interfaces_are_unchanged(part):
    now = present(part)
    changed = dict(chain.from_iterable(differences(then, now, part.__name__) for then in RELEASED[part]))
    explained = {
        path: entry["now"] for path, entry in CHANGES.items() if path.startswith(f"{part.__name__}/")
    }
    assert changed == explained


@pytest.mark.parametrize(("program", "kind"), [("agent", AgentConfig), ("balancer", LbConfig)])
def test_typo_of_a_variable_that_is_newer_than_0_5_0_is_not_an_error(program, kind):
    """0.5.0 has started with such a variable, so a Dockerfile may have it."""
    released = json.loads((HERE / "released/a4489ae/settings.json").read_text())[program]
    settings = settings_of(kind)
    lenient = {name for name, item in settings.items() if item.setting.warns_on_typo}
    assert lenient == settings.keys() - released.keys()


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


def test_imports_and_calls_from_before_the_first_release_still_work(capsys):
    from gossip.agent.config import load_config
    from lb.cli import main
    from lb.render import default_template

    assert load_config({"node_name": "a"}, [], {}).node_name == "a"
    assert "backend" in default_template()
    assert main(["check", "--help"]) == 0
    assert "Usage: gossip-lb check" in capsys.readouterr().out


def test_every_documented_log_key_occurs_in_the_source():
    texts = surface.literals()
    messages = [about for version in RELEASED[surface.logs] for about in version.values()]
    keys = {word for about in messages for key in about["keys"] for word in key.split("=")}
    assert keys - texts - surface.keywords() == set()
