"""Whether the application of ``gossip run`` serves its endpoint from behind a proxy or NAT."""

import os
import socket
import subprocess
from contextlib import contextmanager

import pytest

from gossip.agent.supervised import application_port
from gossip.agent.supervised.application_port import ApplicationPorts

pytestmark = [pytest.mark.needs("netns"), pytest.mark.usefixtures("network")]

HOST, NAT = "10.0.1.1", "10.0.9.9"


@pytest.fixture
def hung_application(monkeypatch):
    """Return a context in which the agent's parent listens on an address, and accepts no connection."""

    @contextmanager
    def listening(*address):
        with socket.create_server(address) as listener:
            process = subprocess.Popen(["cat"], stdin=subprocess.PIPE, pass_fds=[listener.fileno()])
        monkeypatch.setattr(os, "getppid", lambda: process.pid)
        with process:
            yield

    monkeypatch.setattr(application_port, "OTHER_AGENT_TIME", 0)
    monkeypatch.setattr(application_port, "ACCEPT_TIMEOUT", 0.01)
    return listening


def is_served(host, *, needs_accept=False):
    return ApplicationPorts([(host, 8000)], (HOST, 7946), needs_accept=needs_accept).poll()


@pytest.mark.parametrize("needs_accept", [False, True])
def test_hung_application_behind_a_proxy_counts_only_if_an_open_port_is_enough(
    hung_application, needs_accept
):
    with hung_application("127.0.0.1", 9000), socket.create_server((HOST, 8000)):
        assert is_served(HOST, needs_accept=needs_accept) is not needs_accept


@pytest.mark.parametrize("needs_accept", [False, True])
def test_hung_application_behind_nat_counts_only_if_an_open_port_is_enough(
    network, hung_application, needs_accept
):
    network.ip(f"route add unreachable {NAT}")
    with hung_application(HOST, 8000):
        assert is_served(NAT, needs_accept=needs_accept) is not needs_accept


@pytest.mark.parametrize("host", ["", HOST])
def test_listener_on_loopback_does_not_serve_the_endpoint(hung_application, host):
    with hung_application("127.0.0.1", 8000):
        assert not is_served(host)
