"""Restarts three web servers and two load balancers in turn, without pauses. Each has its own host.

The clients use both load balancers and fail over if a connection is refused, as with two DNS records.
"""

import signal
import sys
import time
from collections import Counter
from collections.abc import Awaitable, Callable
from pathlib import Path

import msgspec
import pytest
import trio

from tests.e2e.availability.balancer import Balancer
from tests.e2e.availability.clients import Failure, Tally
from tests.e2e.availability.processes import Place, end, start
from tests.e2e.availability.site import ProcessSite
from tests.e2e.lb.acceptance_harness import show
from tests.support.netns import namespaces, unavailable_reason

pytestmark = [
    pytest.mark.soak,
    pytest.mark.haproxy,
    pytest.mark.trio,
    pytest.mark.skipif(bool(unavailable_reason()), reason=unavailable_reason()),
]
ROUNDS = 10
SERVERS = {f"web-{number}": "web" for number in (1, 2, 3)}


async def each_server(site: ProcessSite, restart: Callable[[ProcessSite, str], Awaitable[None]]) -> None:
    for name in SERVERS:
        await restart(site, name)


async def each_balancer(site: ProcessSite, restart: Callable[[Balancer], Awaitable[None]]) -> None:
    for balancer in site.balancers:
        await restart(balancer)


async def replace_haproxy(balancer: Balancer) -> None:
    await balancer.restart_haproxy(signal.SIGUSR1)


async def replace_both(balancer: Balancer) -> None:
    async with trio.open_nursery() as nursery:
        nursery.start_soon(balancer.restart_program)
        nursery.start_soon(replace_haproxy, balancer)


ROLLING = {
    "agents": lambda site: each_server(site, ProcessSite.restart_agent),
    "web servers with their agents": lambda site: each_server(site, ProcessSite.restart),
    "balancers": lambda site: each_balancer(site, replace_both),
    "HAProxy": lambda site: each_balancer(site, replace_haproxy),
}


@pytest.mark.parametrize("what", ROLLING)
async def test_ten_rolling_restarts_fail_no_request(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], what: str
) -> None:
    with namespaces(tmp_path) as net:

        def find_place() -> Place:
            space, address = net.place()
            return Place(address, "ip", "netns", "exec", space)

        site = ProcessSite(tmp_path, find_place, balancers=2)
        try:
            await site.start(SERVERS)
            addresses = [balancer.place.address for balancer in site.balancers]
            command = [sys.executable, "-m", "tests.e2e.availability.clients", "web", "1", *addresses]
            visits = tmp_path / "visits.log"
            clients = await start([*find_place().prefix, *command], visits)
            await trio.sleep(1)
            begin = time.monotonic()
            for _ in range(ROUNDS):
                await ROLLING[what](site)
            took = time.monotonic() - begin
            await site.settle()
            await end(clients)
        finally:
            await site.stop()
    *failures, last = visits.read_bytes().splitlines()
    tally = msgspec.json.decode(last, type=Tally)
    problems = Counter(
        (failure.kind, failure.problem)
        for failure in (msgspec.json.decode(line, type=Failure) for line in failures)
    )
    show(
        capsys,
        f"{ROUNDS} rolling restarts of the {what} in {took:.0f} s: {sum(tally.sent.values())} requests, "
        f"{len(failures)} failed, slowest {max(tally.slowest.values()):.1f} s",
    )
    assert problems == {}
