"""Fixtures shared by the load balancer's integration tests."""

from pathlib import Path

import pytest

from tests.support.real_haproxy import HAProxySite


@pytest.fixture
def site(tmp_path: Path) -> HAProxySite:
    """Provide a sandbox for one HAProxy and its files."""
    return HAProxySite(tmp_path)
