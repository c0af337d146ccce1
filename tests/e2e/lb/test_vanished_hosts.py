"""Clients' streams are closed if their host vanishes, and survive every fault that only looks similar."""

import os

import pytest

from tests.e2e.departures.grid import haproxy_folder
from tests.e2e.lb.namespace import run_in_namespace

pytestmark = [
    pytest.mark.haproxy,
    pytest.mark.soak,
    pytest.mark.needs("netns", "iptables"),
    pytest.mark.timeout(400),
]


@pytest.mark.parametrize("haproxy", ["default", "3.0", "3.4"])
def test_only_the_streams_of_the_vanished_host_are_closed(tmp_path, haproxy, show):
    env = os.environ | {"PATH": f"{haproxy_folder(haproxy)}:{os.environ['PATH']}"}
    result = run_in_namespace("tests.e2e.lb.lost_hosts", tmp_path, env=env)
    show(result)
    assert {host: len(times) for host, times in result["closed"].items()} == {"vanished": 2}
    assert result["logged"] == 2
