"""Runs every async test in this directory under Trio."""

import pytest
import trio
import trio.lowlevel
from pytest_trio.enable_trio_mode import pytest_collection_modifyitems, pytest_fixture_setup

from gossip.agent.node import streams
from gossip.agent.node.transport import Transport
from tests.support import profile

__all__ = ["pytest_collection_modifyitems", "pytest_fixture_setup"]

HERE = "127.1."
"""How the addresses of the agents in this folder begin."""


@pytest.fixture
def short_stream_timeout(monkeypatch):
    """Let streams time out quickly, for a test in which no stream has to succeed."""
    monkeypatch.setattr(profile, "STREAM_TIMEOUT", 0.3)


@pytest.fixture
def restrict_destinations(monkeypatch):
    """Restrict agents to the addresses that this directory's tests use.

    Recorded packets name members at arbitrary addresses, where another test's agents may be listening.
    """
    send, connect = Transport.send, streams.connect

    async def connect_here(to):
        if not to.host.startswith(HERE):
            await trio.lowlevel.checkpoint()
            raise OSError(101, "Network is unreachable")
        return await connect(to)

    monkeypatch.setattr(
        Transport, "send", lambda self, data, to: to.host.startswith(HERE) and send(self, data, to)
    )
    monkeypatch.setattr(streams, "connect", connect_here)
