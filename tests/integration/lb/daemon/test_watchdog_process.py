"""gossip-lb keeps one working watchdog while servers are ejected."""

import os
import signal

import pytest
import trio

from lb.daemon import traffic
from lb.daemon.traffic import WatchdogProcess
from tests.support.real_haproxy import HAProxySite
from tests.support.waiting import TIMEOUT

pytestmark = pytest.mark.trio

EJECTION = "3 web 1 a 10.0.0.1\n"


@pytest.fixture
def watchdog(site: HAProxySite, monkeypatch: pytest.MonkeyPatch) -> WatchdogProcess:
    monkeypatch.setattr(traffic, "WATCHDOG_TIMEOUT", TIMEOUT)
    site.sockets.state_file.write_text(f"1\n{EJECTION}")
    return WatchdogProcess(site.haproxy)


async def test_an_ejection_lasts_until_gossip_lb_is_cancelled(site, watchdog, monkeypatch) -> None:
    (site.directory / "json.py").write_text("raise SystemExit('imported from the working directory')")
    monkeypatch.chdir(site.directory)
    await watchdog.send_heartbeat([])
    assert watchdog._process is None
    for _ in range(2):
        await watchdog.send_heartbeat(["web/a"])
    assert EJECTION in site.sockets.state_file.read_text()
    assert os.getpgid(watchdog._process.pid) != os.getpgrp(), "Ctrl-C must not end the watchdog"
    with trio.move_on_after(0):
        await watchdog.stop()
    assert EJECTION not in site.sockets.state_file.read_text()


async def test_a_killed_watchdog_is_replaced(site, watchdog) -> None:
    await watchdog.send_heartbeat(["web/b"])
    first = watchdog._process
    first.kill()
    await first.wait()
    await watchdog.send_heartbeat(["web/a"])
    await watchdog.stop()
    assert EJECTION not in site.sockets.state_file.read_text()


async def test_a_hung_watchdog_is_replaced_and_does_not_block_gossip_lb(site, watchdog, monkeypatch) -> None:
    await watchdog.send_heartbeat(["web/b"])
    first = watchdog._process
    first.send_signal(signal.SIGSTOP)
    try:
        with monkeypatch.context() as patch:
            patch.setattr(traffic, "WATCHDOG_TIMEOUT", 0.01)
            await watchdog.send_heartbeat(["web/b"] * 200_000)  # more than the pipe holds
        await watchdog.send_heartbeat(["web/a"])
        await watchdog.stop()
        assert EJECTION not in site.sockets.state_file.read_text()
    finally:
        first.kill()
        await first.wait()
