"""A check takes the first response, from its first connection or from a later one."""

import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest

from gossip.deploy.host import ProbeResult
from gossip.deploy_host import service_probe
from tests.support.isolation import free_block
from tests.support.waiting import TIMEOUT


@pytest.fixture
def listener(monkeypatch):
    monkeypatch.setattr(service_probe, "RESPONSE_TIMEOUT", 0.05)
    monkeypatch.setattr(service_probe, "HEDGE_INTERVAL", 0.1)
    with socket.create_server((f"{free_block()}.1", 0)) as made:
        made.settimeout(TIMEOUT)
        yield made


@pytest.mark.parametrize("answered", [0, 2], ids=["slow page", "loading application"])
def test_any_connection_can_pass_the_check_and_all_are_closed(listener, answered):
    with ThreadPoolExecutor() as pool, ExitStack() as stack:
        result = pool.submit(service_probe.probe, listener.getsockname(), "/", {}, TIMEOUT)
        connections = [stack.enter_context(listener.accept()[0]) for _ in range(3)]
        assert all(each.recv(4096).startswith(b"GET / ") for each in connections)
        connections[answered].sendall(b"HTTP/1.1 200 OK\r\n\r\n")
        assert result.result() == ProbeResult()
        assert [each.recv(1) for each in connections] == [b""] * 3


@pytest.mark.parametrize("seconds", [0, 1e6])
def test_hung_application_times_out_even_if_the_command_has_much_time(listener, monkeypatch, seconds):
    monkeypatch.setattr(service_probe, "MAX_RESPONSE_TIME", 0.3)
    assert service_probe.probe(listener.getsockname(), "/", {}, seconds).has_timed_out
