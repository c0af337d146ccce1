"""Each timeout of gossip-lb ends its own wait. On virtual time, with an HAProxy that never responds."""

import socket

import pytest
import trio

from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.sync.status import GRACE
from tests.integration.lb.run_harness import balancing, lb_config, opened

pytestmark = pytest.mark.trio

WITHOUT_HAPROXY = {"start_haproxy": False, "validate_command": ("true", "{file}")}


async def seconds_until_failure(command, *arguments) -> float:
    start = trio.current_time()
    with pytest.raises(HAProxyError):
        await command(*arguments)
    return trio.current_time() - start


async def test_start_and_reload_wait_for_the_reload_timeout(site, autojump_clock):
    async with opened(lb_config(site, reload_timeout="2s", **WITHOUT_HAPROXY)) as daemon:
        start = trio.current_time()
        assert not await daemon._haproxy.wait_ready()
        assert trio.current_time() - start == pytest.approx(2, abs=0.1)
        waited = await seconds_until_failure(daemon._haproxy.load_config, parse_config(site.content({})))
    assert waited == pytest.approx(2, abs=0.1)


async def test_commands_wait_for_the_runtime_timeout(site, autojump_clock):
    async with opened(lb_config(site, runtime_timeout="17s", **WITHOUT_HAPROXY)) as daemon:
        with socket.socket(socket.AF_UNIX) as admin, socket.socket(socket.AF_UNIX) as master:
            for listener, path in ((admin, site.sockets.admin), (master, site.sockets.master)):
                listener.bind(str(path))
                listener.listen()
            assert await seconds_until_failure(daemon._haproxy.runtime.digest) == pytest.approx(17)
            assert await seconds_until_failure(daemon._haproxy.master.processes) == pytest.approx(17)
            assert await seconds_until_failure(daemon._worker.ask, "show ssl cert") == pytest.approx(17)


async def test_server_lists_may_differ_for_settle_max_and_a_grace_period(site):
    async with balancing(site, settle_max="17s", **WITHOUT_HAPROXY) as scene:
        assert scene.balancer._control_plane_of(scene.agent).drift._digests._grace_period == 17 + GRACE
