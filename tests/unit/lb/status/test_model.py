"""The typed status agrees with the types that fill it, and with every release."""

import json

import pytest

from gossip.errors import CommandFailedError
from gossip.ipc.overview_bodies import HoldEvent, HoldOverview
from lb.cli.format_status import format_status, read_status
from lb.status.model import HoldEventRow, HoldRow
from tests.support.paths import ROOT

RELEASES = sorted((ROOT / "tests/compat/released").glob("*/balancer.json"))
EXAMPLES = {"str": "ok", "int": 1, "float": 1.0, "bool": False}
MAPS = ("drifted", "refused", "failed_balancers", "counts")


@pytest.mark.parametrize(("row", "body"), [(HoldRow, HoldOverview), (HoldEventRow, HoldEvent)])
def test_holds_have_every_key_of_the_agents_overview(row, body):
    assert set(row.__struct_fields__) >= set(body._fields)


def example(shape, key=""):
    """Return a value with a shape that `tests.compat.surface` has recorded."""
    if isinstance(shape, str):
        return EXAMPLES[shape]
    if not shape:
        return {} if key in MAPS else None
    if "list of" in shape:
        return [example(shape["list of"])] if shape["list of"] else []
    return example(shape["each"]) if "each" in shape else {k: example(v, k) for k, v in shape.items()}


@pytest.mark.parametrize("release", RELEASES, ids=lambda path: path.parent.name)
def test_the_command_line_reads_the_status_of_every_release(release):
    response = example(json.loads(release.read_text())["json"]["status"])
    lines = format_status(read_status(response | {"key of a later version": 1}), 2.0).splitlines()
    assert any(
        line.split()[:3] == ["ok:ok" if "instance" in response["servers"][0] else "ok", "ok", "ok"]
        for line in lines
    )


def test_an_invalid_status_is_one_error_message():
    with pytest.raises(CommandFailedError, match=r"cannot read the status .* --format json"):
        read_status({"phase": 1})
