"""Fixtures shared by the load balancer's integration tests."""

from pathlib import Path

import pytest

from tests.support.real_haproxy import Site


@pytest.fixture
def site(tmp_path: Path) -> Site:
    """Provide a sandbox for one HAProxy and its files."""
    return Site(tmp_path)
