"""Server processes, and the requests that they work on."""

from __future__ import annotations

from enum import Enum
from math import inf
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Callable, Hashable

Place = tuple[str, int]
"""Host and port."""


class ConnectFailure(Enum):
    """What a connection meets where no server answers."""

    REFUSED = "refused"  # there is no such process
    SILENT = "no answer"  # the machine is frozen, off, or cut off


class Web:
    """One process that listens; it has one life."""

    __slots__ = ("backend", "is_running", "on_death", "owner", "released", "since", "vacant_since")

    def __init__(self, owner: str, backend: str, since: float, vacant_since: float = -inf) -> None:
        self.owner = owner  # the member
        self.backend = backend  # whose pages it has
        self.released: dict[str, bytes] = {}  # the balancers that let it stop, and their words
        self.since = since
        self.vacant_since = vacant_since  # when the previous process at this address stopped
        self.is_running = True
        self.on_death: dict[Hashable, Callable[[], None]] = {}  # the requests in progress

    def stop(self) -> None:
        """End the process; the requests in progress are cut off."""
        self.is_running = False
        for tell in list(self.on_death.values()):
            tell()
        self.on_death.clear()
