"""Sends requests and prints the results. It also runs as a script in a container next to the site.

Usage: ``sender.py HOST PORT RATE [METHOD PATH RATE]…``. The script runs until it receives SIGTERM.
"""

import json
import signal
import sys
from functools import partial
from math import ceil
from random import Random

import trio

from lb.demo.load import Load, LoadTarget

CLIENTS = 10
"""The number of keep-alive clients. They send often, because an idle connection may be closed at any time."""
NEW_CONNECTION_PAUSE = 0.5
"""Mean seconds between the requests of a client that opens a new connection for each request."""


async def send(load: Load, rate: float) -> None:
    """Send `rate` requests per second, half of them on new connections, until `load` stops.

    Each client waits for its response. The containers share the machine's CPU, so a fixed rate could overflow
    the listen queues of the running servers while other containers start.
    """
    rng = Random(1)
    async with trio.open_nursery() as nursery:
        for _ in range(ceil(rate / 2 * NEW_CONNECTION_PAUSE)):
            think = partial(rng.expovariate, 1 / NEW_CONNECTION_PAUSE)
            nursery.start_soon(partial(load.run_client, keep_alive=False, think=think))
        for _ in range(CLIENTS):
            think = partial(rng.expovariate, rate / 2 / CLIENTS)
            nursery.start_soon(partial(load.run_client, keep_alive=True, think=think))


async def main(host: str, port: str, rate: str, *others: str) -> None:
    load = Load(LoadTarget(host, int(port)))
    with trio.open_signal_receiver(signal.SIGTERM) as signals:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(send, load, float(rate))
            loads = [load]
            for method, path, its_rate in zip(*[iter(others)] * 3, strict=True):
                loads.append(other := Load(LoadTarget(host, int(port), method, path)))
                other.tally = load.tally
                fresh = 0.5 if float(its_rate) >= CLIENTS else 1.0
                nursery.start_soon(other.run_open_loop, float(its_rate), fresh, Random(2))
            print("sending", flush=True)  # noqa: T201 - a program's output
            await anext(signals)
            for each in loads:
                each.stop()
    tally = load.tally
    print(json.dumps([tally.sent, tally.answered, tally.slowest, tally.failures]))  # noqa: T201 - likewise


if __name__ == "__main__":
    trio.run(main, *sys.argv[1:])
