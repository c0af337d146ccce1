"""Which listeners make the agent of ``gossip run`` join: behind a proxy, as a worker, and during a slow stop.

The test's own listener stands for another container in the application's network namespace.
"""

import signal
import socket

import pytest

from tests.integration.run.harness import PORT

pytestmark = pytest.mark.system

WARNING = "waiting to join"
GOSSIP_PORT = 7946


@pytest.fixture
def impatient(tmp_path):
    """Return a function that makes a parent's agent warn after two seconds, and shortens the other waits."""

    def shorten(parent):
        (tmp_path / "sitecustomize.py").write_text(
            "import gossip.agent.supervised.application_port as port\n"
            "import gossip.agent.supervised.start as agent\n"
            "import gossip.run.supervisor as supervisor\n"
            "port.OTHER_AGENT_TIME, port.ACCEPT_TIMEOUT = 0, 0.2\n"
            "agent.CLOSED_WARN_AFTER, supervisor.SURVIVAL_TIME = 2, 0\n"
        )
        parent.variables["PYTHONPATH"] = str(tmp_path)

    return shorten


def behind_proxy(parent, kind, folder, *options):
    """Return the command of an application that listens for a proxy, as PHP-FPM does."""
    command = parent.server(*options)
    position = command.index(str(PORT))
    place = (parent.other_host, "9000") if kind == "tcp" else (str(folder / "app.sock"), "unix")
    command[position - 1 : position + 1] = place
    return command


@pytest.mark.parametrize("kind", ["tcp", "unix"])
def test_application_behind_a_proxy_joins(parent, tmp_path, kind):
    with socket.create_server((parent.host, PORT)):
        parent.start(*behind_proxy(parent, kind, tmp_path))
        parent.wait_for_agent()
        assert parent.members() == {"app": "alive"}


def test_worker_without_a_listener_does_not_join_for_a_web_servers_port(parent, impatient):
    impatient(parent)
    with socket.create_server((parent.host, PORT)):
        parent.start(*parent.server("late"))
        parent.wait_for(WARNING)
    assert "agent running" not in parent.errors


def test_worker_with_a_listener_does_not_join_next_to_another_agent(parent, impatient, tmp_path):
    impatient(parent)
    with socket.create_server((parent.host, PORT)), socket.create_server((parent.host, GOSSIP_PORT)):
        parent.start(*behind_proxy(parent, "tcp", tmp_path))
        parent.wait_for(WARNING)
    assert parent.errors.count("\n") == 1


def test_application_that_stops_slowly_with_an_open_port_does_not_rejoin(parent, impatient):
    impatient(parent)
    parent.start(*parent.server("stubborn"))
    parent.wait_for_agent()
    warnings = parent.errors.count(WARNING)
    parent.signal(signal.SIGINT)
    parent.wait_for(WARNING, warnings + 1)
    assert parent.errors.count("agent running") == 1


@pytest.mark.parametrize("kind", ["tcp", "unix"])
def test_application_behind_a_proxy_rejoins_after_a_thread_dump(parent, impatient, tmp_path, kind):
    impatient(parent)
    with socket.create_server((parent.host, PORT)):
        parent.start(*behind_proxy(parent, kind, tmp_path, "stubborn", "accepting"))
        parent.wait_for_agent()
        parent.signal(signal.SIGQUIT)
        parent.wait_for_agent(2)
        assert parent.members() == {"app": "alive"}
