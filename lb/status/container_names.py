"""Names the containers that members know only by ID. Docker's reverse DNS returns ``NAME.NETWORK``."""

import re
import socket
from collections.abc import Callable, Iterable
from contextlib import suppress

import trio

from gossip.drain.name_suffixes import ALL_SUFFIXES
from lb.policy.plan import Server

MAX_NAMES, MAX_LOOKUPS = 1000, 4
RETRY_INTERVAL = 30.0
_CONTAINER_ID = re.compile(r"[0-9a-f]{12}")
_UPDATE_SUFFIX = re.compile(rf"({'|'.join(map(re.escape, ALL_SUFFIXES))})(?=\.)")


class ContainerNames:
    """Keeps `names` up to date in the background. Set the event `outdated` when the servers have changed."""

    def __init__(self) -> None:
        self.names: dict[tuple[str, str], str] = {}  # by member and IP address, because addresses are reused
        self.outdated = trio.Event()
        self._threads = trio.CapacityLimiter(MAX_LOOKUPS)  # a slow DNS server must not occupy other threads

    async def run(self, servers: Callable[[], Iterable[Server]]) -> None:
        """Look up each name that is missing, until cancelled."""
        while True:
            self.outdated = trio.Event()
            keys = [(each.member, each.host) for each in servers() if _CONTAINER_ID.fullmatch(each.member)]
            self.names = {key: self.names.get(key, "") for key in keys[:MAX_NAMES]}
            async with trio.open_nursery() as nursery:
                for key in (key for key, name in self.names.items() if not name):
                    nursery.start_soon(self._look_up, *key)
            with trio.move_on_after(RETRY_INTERVAL):
                await self.outdated.wait()

    async def _look_up(self, member: str, address: str) -> None:
        with suppress(OSError, UnicodeError):
            name, *_ = await trio.to_thread.run_sync(
                socket.gethostbyaddr, address, limiter=self._threads, abandon_on_cancel=True
            )
            name = _UPDATE_SUFFIX.sub("", name)
            # With more dots, it is unknown where the network's name begins.
            self.names[member, address] = name.partition(".")[0] if name.count(".") == 1 else name
