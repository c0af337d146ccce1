"""The fixture of the tests for `lb.site`."""

from pathlib import Path

import pytest

from tests.integration.lb.site.site_harness import Host


@pytest.fixture
def host(tmp_path: Path) -> Host:
    """Provide an empty directory for one load balancer."""
    return Host(tmp_path)
