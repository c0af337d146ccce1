"""Fixtures shared by the load balancer's integration tests."""

from pathlib import Path

import pytest

from tests.support.real_haproxy import HOST, HAProxySite


@pytest.fixture
def site(tmp_path: Path) -> HAProxySite:
    """Provide a sandbox for one HAProxy and its files."""
    return HAProxySite(tmp_path)


@pytest.fixture
def agent_on_loopback(monkeypatch: pytest.MonkeyPatch) -> None:
    """Give the embedded agent an address about which `gossip-lb check` has no warning."""
    monkeypatch.setenv("GOSSIP_BIND", f"{HOST}:0")
