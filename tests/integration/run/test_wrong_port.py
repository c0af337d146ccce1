"""The log and the commands say where an application listens that does not open its advertised port."""

import subprocess

import pytest

from tests.integration.run.harness import PORT, TIMEOUT
from tests.support.agents import OURS

pytestmark = pytest.mark.early(20)  # each test waits several seconds for the warning


def error_of(parent, command):
    done = subprocess.run(
        [*OURS, command], env=parent.variables, capture_output=True, text=True, timeout=TIMEOUT, check=False
    )
    assert done.returncode == 1
    return done.stderr


@pytest.mark.parametrize("mistake", ["port", "address", "unix socket"])
def test_log_and_commands_name_the_actual_and_the_expected_listener(parent, mistake):
    *program, host, port = parent.server()
    if mistake == "port":
        port = str(PORT + 1)
    elif mistake == "address":
        host = parent.other_host
    else:
        host, port = f"{parent.variables['XDG_RUNTIME_DIR']}/s", "unix"
    parent.start(*program, host, port)
    actual = host if port == "unix" else f"{host}:{port}"
    message = f"the application listens on {actual}, expected {parent.host}:{PORT}"
    parent.wait_for(message)
    for command in ("status", "members", "ready"):
        assert error_of(parent, command).endswith(f": the agent is waiting to join: {message}\n")
