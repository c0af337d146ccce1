"""The recorded exchanges are what the real HAProxy does."""

import pytest

from tests.support import haproxy_program
from tests.support.exchanges.player import Proxy
from tests.support.exchanges.table import SETUPS, VERSIONS, recording

pytestmark = pytest.mark.haproxy


@pytest.mark.parametrize("setup", SETUPS)
def test_counters_and_results_are_as_recorded(tmp_path, setup):
    version = haproxy_program.version()
    if version not in VERSIONS:
        pytest.skip(f"HAProxy {version} has no recording")
    with Proxy(tmp_path, setup) as proxy:
        proxy.start()
        for expected in recording(version):
            if expected.setup == setup:
                assert proxy.play(expected.name, expected) == expected
