"""Stopping or killing a server drops no requests, even with a minimal user-managed haproxy.cfg."""

import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from random import Random

import pytest
import trio

from lb.demo.load import Load, LoadTarget
from lb.haproxy.config.managed_block import remove_managed_blocks
from tests.e2e.lb.acceptance_harness import show, wait_listening
from tests.integration.lb.run_harness import balancing
from tests.integration.lb.user_config_harness import FLAGS, write
from tests.support.real_haproxy import HOST, HAProxySite, free_port
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.soak, pytest.mark.haproxy]


@contextmanager
def web_processes(*names: str) -> Iterator[dict[str, tuple[subprocess.Popen[bytes], int]]]:
    """Run each web server as a process that can be killed. Yield the processes and their ports."""
    running = {}
    for name in names:
        port = free_port()
        command = [sys.executable, "-m", "lb.demo.web", "--bind", f"{HOST}:{port}", "--name", name]
        running[name] = subprocess.Popen(command), port
    try:
        yield running
    finally:
        for process, _ in running.values():
            process.kill()
            process.wait()


@pytest.mark.trio
async def test_a_stop_and_a_kill_lose_no_request(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    site = HAProxySite(tmp_path)
    text = write(site)
    names = ("a", "b", "c", "d")
    with web_processes(*names) as webs:
        await wait_listening({name: port for name, (_, port) in webs.items()})
        async with balancing(site, **FLAGS) as scene, trio.open_nursery() as nursery:
            agents = {name: await scene.join_server(name, webs[name][1]) for name in names}
            await scene.runs(*names)
            load = Load(LoadTarget(HOST, site.port))
            nursery.start_soon(load.run_open_loop, 50.0, 1.0, Random(1))
            agents["a"].request_leave()
            webs["a"][0].send_signal(signal.SIGTERM)
            await scene.runs("b", "c", "d")
            scene.crash("b")
            webs["b"][0].kill()
            await scene.runs("c", "d")
            await eventually_async(lambda: load.tally.sent > 500, 60)
            load.stop()
    show(capsys, f"{load.tally.sent} requests, {load.tally.failed} failed")
    assert load.tally.failures == {}
    assert remove_managed_blocks(site.config.read_bytes()) == text
