"""A container that stops sends its running event handlers SIGTERM, whatever its first process is."""

import os
import shlex
import signal

import pytest

from gossip.ipc.client import Client
from gossip.run.process_table import read_processes
from tests.integration.run.harness import INIT, RUN
from tests.support.agents import OURS
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs("root", "netns")

CONTAINER = ("unshare", "--pid", "--kill-child", "--mount-proc")
AGENT = shlex.join((*OURS, "agent"))
FORWARD = " & trap 'kill $!' TERM; wait; wait"
HANDLER = """
cd "$(dirname "$0")"
trap '{on_sigterm}' TERM
touch begun
for _ in $(seq 1200); do [ -e go ] && break; sleep 0.05; done
touch finished
"""
CLEAN_UP = "touch cleaned; exit"


@pytest.fixture
def container(parent, tmp_path):
    """Return a function that starts a container and a handler in it, and returns the first process's ID."""

    def start(*command, on_sigterm=CLEAN_UP):
        (tmp_path / "job").write_text(HANDLER.format(on_sigterm=on_sigterm))
        parent.variables["GOSSIP_EVENT_HANDLERS"] = f"user:job=exec sh {tmp_path}/job"
        parent.start(*command, entrypoint=CONTAINER)
        parent.wait_for("agent running")
        with Client(f"{parent.host}:7373") as client:
            client.send_event("job", b"", coalesce=False)
        eventually((tmp_path / "begun").exists, what="the handler to begin")
        return read_processes(parent.process.pid)[1].pid

    return start


def leave(parent):
    with Client(f"{parent.host}:7373") as client:
        client.leave()


@pytest.mark.parametrize(
    "first",
    ["run", "wrapper", *(pytest.param(each, marks=pytest.mark.system) for each in ("init", "wrapped run"))],
)
def test_handler_gets_sigterm_before_its_container_ends(parent, container, tmp_path, first):
    run = (*RUN, *parent.server())
    commands = {
        "run": run,
        "init": (*INIT, *parent.server()),
        "wrapper": ("sh", "-c", AGENT + FORWARD),
        "wrapped run": ("sh", "-c", shlex.join(run) + FORWARD),
    }
    os.kill(container(*commands[first]), signal.SIGTERM)
    parent.wait()
    assert (tmp_path / "cleaned").exists()


@pytest.mark.system
def test_handler_that_ignores_sigterm_does_not_keep_its_container(parent, container, tmp_path):
    os.kill(container(*RUN, *parent.server(), on_sigterm=""), signal.SIGTERM)
    parent.wait()
    assert not (tmp_path / "finished").exists()


@pytest.mark.parametrize("first", ["run", pytest.param("script", marks=pytest.mark.system)])
def test_handler_outlives_its_agent_while_the_container_runs(parent, container, tmp_path, first):
    commands = {"run": (*RUN, *parent.server()), "script": ("sh", "-c", f"{AGENT} & wait; sleep 120")}
    container(*commands[first])
    leave(parent)
    parent.wait_for("event script left running")
    (tmp_path / "go").touch()
    eventually((tmp_path / "finished").exists, what="the handler to finish")
