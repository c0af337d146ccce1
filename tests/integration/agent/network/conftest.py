"""Fixtures that give the test's process a network and a DNS of its own."""

import socket

import pytest
import trio

from tests.integration.agent.network.private_network import FakeDns, private_network


@pytest.fixture
def network(caplog):
    """Run the test in a new network namespace. Threads that exist already stay outside."""
    with private_network() as made:
        yield made
    bugs = [record.message for record in caplog.get_records("call") if record.exc_info]
    assert not bugs


@pytest.fixture
def dns(network, autojump_clock, monkeypatch):
    """Provide the only DNS of a test on virtual time. The test must also request `autojump_clock`."""
    fake = FakeDns()
    autojump_clock.jump(1000)  # so that a time differs from a duration
    monkeypatch.setattr(socket, "getaddrinfo", fake.getaddrinfo)
    monkeypatch.setattr(trio.to_thread, "run_sync", fake.run_without_thread)
    return fake
