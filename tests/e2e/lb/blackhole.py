"""Simulates hosts that stop responding without closing their connections.

Run it in a new network namespace: ``unshare -n python -m tests.e2e.lb.blackhole DIRECTORY``. HAProxy, the
servers and the load share that namespace, and packets to and from a server's address are dropped. The script
prints one line of JSON with the results of the requests that were in flight.
"""

import json
import subprocess
import sys
from functools import partial
from pathlib import Path
from random import Random

import trio

from gossip.serf.members import MemberStatus
from lb.demo import load as demo_load
from lb.demo.load import Load, LoadTarget
from lb.demo.web import WebServer
from lb.policy.plan import MemberFact
from tests.support.real_haproxy import HOST, HAProxySite
from tests.support.waiting import eventually_async

HOSTS, VANISHING = 20, 4
RATE = 300.0
ANSWER_DELAY = 0.5
"""The response delay in seconds. It ensures that each host has requests in flight when it vanishes."""
WARM_UP = 3.0
PORT = 8000


def address(number: int) -> str:
    return f"127.90.0.{number}"


def drop(host: str) -> None:
    """Silently drop all packets to and from `host`."""
    for chain, side in (("INPUT", "-d"), ("OUTPUT", "-s")):
        subprocess.run(["iptables", "-A", chain, side, host, "-j", "DROP"], check=True)


async def perform(directory: Path) -> dict[str, object]:
    await trio.run_process(["ip", "link", "set", "lo", "up"])
    demo_load.REQUEST_TIMEOUT = 40.0
    site = HAProxySite(directory)
    numbers = range(1, HOSTS + 1)
    facts = [
        MemberFact(f"h{n}", MemberStatus.ALIVE, address(n), {"role": "backend", "port": str(PORT)})
        for n in numbers
    ]
    load = Load(LoadTarget(HOST, site.port))
    async with trio.open_nursery() as nursery:
        for n in numbers:
            await nursery.start(partial(WebServer(f"h{n}", ANSWER_DELAY).run, address(n), PORT))
        async with site.running(site.render(facts)):
            nursery.start_soon(load.run_open_loop, RATE, 0.5, Random(4))
            await trio.sleep(WARM_UP)
            before = load.tally.slowest
            # TCP sends no keepalive probe while it retransmits a request on an idle connection
            load.stop()
            for n in numbers[:VANISHING]:
                await trio.to_thread.run_sync(drop, address(n))
            tally = load.tally
            await eventually_async(lambda: tally.sent == tally.answered + tally.failed, 60)
        nursery.cancel_scope.cancel()
    return {
        "sent": tally.sent,
        "failures": dict(tally.failures),
        "slowest": round(tally.slowest, 3),
        "slowest_before": round(before, 3),
    }


if __name__ == "__main__":
    sys.stdout.write(json.dumps(trio.run(perform, Path(sys.argv[1]))) + "\n")
