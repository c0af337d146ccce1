"""Sends requests continuously while a test operates on containers, and counts the failures."""

import json
import threading
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import trio

from lb.demo.load import Load, LoadTarget, Tally
from tests.e2e.containers.engine import BUNDLED_PYTHON, Address, Images, Standalone, docker
from tests.e2e.containers.sender import send
from tests.support.waiting import eventually

SENDER = Path(__file__).with_name("sender.py")


@contextmanager
def requests(address: Address, rate: float) -> Iterator[Tally]:
    """Send `rate` requests per second, half of them on new connections, and yield the tally."""
    load = Load(LoadTarget(*address))
    started = threading.Event()
    token: list[trio.lowlevel.TrioToken] = []

    async def run() -> None:
        token.append(trio.lowlevel.current_trio_token())
        started.set()
        await send(load, rate)

    thread = threading.Thread(target=trio.run, args=(run,), daemon=True)
    thread.start()
    started.wait(10)
    try:
        yield load.tally
    finally:
        token[0].run_sync_soon(load.stop)
        thread.join(30)
        assert not thread.is_alive(), "the load does not end"


@contextmanager
def requests_within(
    network: str, address: Address, rate: float, images: Images, *others: str
) -> Iterator[Tally]:
    """Send requests from a container in `network`, using its DNS. The tally is filled in at the end.

    `others` lists additional kinds of request, each as a method, a path and a rate.
    """
    tally = Tally()
    options = ("-v", f"{SENDER}:/sender.py:ro", "--entrypoint", BUNDLED_PYTHON)
    sender = Standalone(network, f"{images.prefix}-web", network)
    command = ("/sender.py", *map(str, address), str(rate), *others)
    with sender.start(*command, options=options) as container:
        eventually(lambda: "sending" in container.logs, what="requests are sent")
        try:
            yield tally
        finally:
            docker("stop", "-t", "30", container.id)
            last = container.logs.splitlines()[-1]
            tally.sent, tally.answered, tally.slowest, failures = json.loads(last)
            tally.failures = Counter(failures)
