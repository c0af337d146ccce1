"""The typed status agrees with its OpenAPI schemas, the types that fill it, and the last release."""

import json
import re

import pytest

from gossip.errors import CommandFailedError
from gossip.ipc.overview_bodies import HoldEvent, HoldOverview
from lb.cli.format_status import format_status, read_status
from lb.policy.decision import PolicyPhase
from lb.policy.view import Traffic
from lb.status.model import HoldEventRow, HoldRow
from lb.status.server_history import ServerState
from tests.support.paths import ROOT
from tests.tools.openapi_schemas import FILE, generated_file
from tests.unit.lb.status.examples import example

SCHEMAS = json.loads(FILE.read_text())["components"]["schemas"]
RELEASE = ROOT / "tests/compat/baseline/balancer.json"


def test_the_openapi_schemas_are_generated_from_the_types():
    assert FILE.read_text() == generated_file(), "run: python -m tests.tools.openapi_schemas"
    assert set(re.findall(r"#/components/schemas/(\w+)", FILE.read_text())) <= SCHEMAS.keys()


@pytest.mark.parametrize(
    ("schema", "key", "values"),
    [
        ("Server", "traffic", Traffic),
        ("Balancer", "phase", PolicyPhase),
        ("ServerEvent", "state", ServerState),
    ],
)
def test_a_schema_lists_the_values_of_its_enum(schema, key, values):
    assert set(SCHEMAS[schema]["properties"][key]["enum"]) - {""} == set(values)


@pytest.mark.parametrize(("row", "body"), [(HoldRow, HoldOverview), (HoldEventRow, HoldEvent)])
def test_holds_have_the_same_keys_as_in_the_agents_overview(row, body):
    assert set(row.__struct_fields__) == set(body._fields)


def test_the_command_line_reads_the_status_of_the_last_release():
    response = example(json.loads(RELEASE.read_text())["json"]["status"])
    lines = format_status(
        read_status(response | {"verdict": "ok", "key of a later version": 1}), 2.0
    ).splitlines()
    assert any(line.split()[:3] == ["ok:ok", "ok", "ok"] for line in lines)


def test_an_invalid_status_is_one_error_message():
    with pytest.raises(CommandFailedError, match=r"cannot read the status .* --format json"):
        read_status({"phase": 1})
