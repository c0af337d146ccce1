"""``--format json`` keeps the exit codes of ``gossip-lb status``."""

import json

import pytest

from lb.settings.locations import SOCKET_NAME
from tests.integration.cli.commands_harness import control, http
from tests.integration.lb.cli.cli_runner import CliRunner


@pytest.mark.parametrize(("verdict", "code"), [("ok", 0), ("held", 3), ("broken", 4)])
def test_status_as_json_exits_with_the_code_of_its_verdict(verdict, code, tmp_path, capsys):
    status = {"verdict": verdict}
    with control(tmp_path / SOCKET_NAME, http(json.dumps(status).encode())):
        shown = CliRunner(tmp_path / "haproxy.cfg", capsys).run_command("status", "--format=json", code=code)
    assert json.loads(shown) == status
