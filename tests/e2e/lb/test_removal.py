"""A server killed together with its agent is removed from haproxy.cfg within 8 s in the `lan` profile."""

import sys
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from subprocess import DEVNULL, Popen
from time import monotonic

import pytest
import trio

from lb.haproxy.config.parser import configured_servers
from tests.support.real_haproxy import HOST, HAProxySite, free_port
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.soak, pytest.mark.haproxy, pytest.mark.trio]
LIMIT = 8.0
"""Seconds allowed: 5 to 7 to declare the failure, and 0.25 for the other members to confirm it."""


@contextmanager
def running(*command: str) -> Iterator[Popen[bytes]]:
    process = Popen([sys.executable, "-m", *command], stdout=DEVNULL, stderr=DEVNULL)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


async def test_killed_server_is_removed_from_haproxy_cfg_in_time(
    tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    site, meeting = HAProxySite(tmp_path), free_port()
    sockets = ("--master-socket", str(site.sockets.master), "--admin-socket", str(site.sockets.admin))
    agent = ("--bind", f"{HOST}:{meeting}", "--rpc-addr=", "--node", "lb")
    flags = ("--config-path", str(site.config), "--listen", f"{HOST}:{site.port}", *sockets)
    options = ("--start-haproxy", "--stop-haproxy-on-exit", "--stats-bind=")

    def servers() -> int:
        return len(configured_servers(site.config.read_bytes())) if site.config.exists() else 0

    with ExitStack() as stack:
        balancer = stack.enter_context(running("lb", "run", *agent, *flags, *options))
        webs = []
        for name in ("web-1", "web-2", "web-3"):
            port = str(free_port())
            server = stack.enter_context(running("http.server", "--bind", HOST, port))
            tags = ("--tag", "role=backend", "--tag", f"port={port}")
            where = ("--bind", f"{HOST}:0", "--rpc-addr=", "--retry-join", f"{HOST}:{meeting}")
            webs.append(
                (server, stack.enter_context(running("gossip", "agent", "--node", name, *where, *tags)))
            )
        await eventually_async(lambda: servers() == 3, 60)
        await trio.sleep(3.0)  # their checks have passed
        killed = monotonic()
        for process in webs[0]:
            process.kill()
        await eventually_async(lambda: servers() == 2, 60)
        took = monotonic() - killed
        balancer.terminate()
        await trio.to_thread.run_sync(balancer.wait)
    with capsys.disabled():
        print(f"\n    out of the file {took:.1f} s after SIGKILL")  # noqa: T201 - a figure for people
    assert took <= LIMIT
