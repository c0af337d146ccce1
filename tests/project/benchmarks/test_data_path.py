"""The data path's benchmark runs its files in real HAProxy, and takes its ratios within a round."""

from contextlib import ExitStack

import pytest

from benchmarks import data_path
from benchmarks.data_path import HOST, PEER
from tests.support.http_client import urlopen
from tests.support.real_haproxy import free_port
from tests.support.waiting import TIMEOUT


def test_a_slow_round_does_not_change_the_ratio():
    table = data_path.report({PEER: [10, 20, 40], "generated": [12, 24, 48]})
    assert table.splitlines()[-1] == "| generated | 24.0 | 1.20 | 1.20 to 1.20 |"


@pytest.mark.haproxy
def test_each_file_proxies_a_request(tmp_path):
    origin = free_port()
    with ExitStack() as stack:
        data_path.start_haproxy(stack, data_path.origin_file(origin), origin, data_path.LOAD_CORE)
        for name, file_for in data_path.files_for(origin, tmp_path).items():
            port = free_port()
            data_path.start_haproxy(stack, file_for(port), port, data_path.PROXY_CORE)
            with urlopen(f"http://{HOST}:{port}/", timeout=TIMEOUT) as response:
                assert response.status == 200, name
