"""A person's stop: file and worker stay as they are until he ends it, over restarts of this program too.

Meanwhile one thing may still be brought into effect: an earlier file that he wants back.
"""

from __future__ import annotations

import time
from contextlib import asynccontextmanager
from typing import TYPE_CHECKING

import msgspec
import trio
from msgspec import Struct

from lb.haproxy.files.directory import SwapError
from lb.state_files import DamagedError, decode

if TYPE_CHECKING:
    from collections.abc import AsyncIterator

    from lb.haproxy.files.config_file import ConfigFile
    from lb.haproxy.sync.desired import DesiredConfig

PAUSE_NAME = ".lb.frozen"


class Freeze(Struct, frozen=True):
    """Since when (ms since 1970), and why."""

    since: int
    reason: str


class Pause:
    """The stop of one deployment, which makes its changes in `turn`."""

    __slots__ = ("_acting", "_file", "_turned", "earlier", "freeze")

    def __init__(self, file: ConfigFile) -> None:
        self.freeze: Freeze | None = None
        self.earlier: DesiredConfig | None = None  # wanted back, and not in effect yet
        self._file = file
        self._acting = trio.Lock()
        self._turned = trio.Event()

    @property
    def is_complete(self) -> bool:
        """Whether nothing may change."""
        return self.freeze is not None and self.earlier is None

    @property
    def words(self) -> str:
        """The stop and its end, for a person; "" if there is none."""
        return f"frozen: {self.freeze.reason}; 'gossip-lb release' goes on" if self.freeze else ""

    @asynccontextmanager
    async def turn(self) -> AsyncIterator[None]:
        """Make changes, if there is no stop."""
        async with self._acting:
            yield
        self._turned.set()
        self._turned = trio.Event()

    async def wait_calm(self) -> None:
        """Wait until the present change, if there is one, is complete."""
        async with self._acting:
            pass

    async def wait_turn(self) -> None:
        """Wait until the next turn is over."""
        await self._turned.wait()

    def load(self) -> None:
        """Go on with the stop of an earlier run, if there is one; blocks. A damaged file is one, too."""
        try:
            content = self._file.read_beside(PAUSE_NAME)
            self.freeze = None if content is None else decode(content, Freeze)
        except (SwapError, DamagedError) as error:
            self.freeze = Freeze(0, f"cannot read {self._file.directory / PAUSE_NAME}: {error}")

    async def begin(self, reason: str) -> None:
        """Stop, once the present change is complete.

        Raises:
            SwapError: the stop could not be kept over a restart; there is none.
        """
        freeze = Freeze(round(time.time() * 1000), reason)
        content = msgspec.json.encode(freeze) + b"\n"
        async with self._acting:
            await trio.to_thread.run_sync(self._file.write_beside, PAUSE_NAME, content)
            self.freeze = freeze

    async def end(self) -> None:
        """Go on.

        Raises:
            OSError: the file that would stop the next run cannot be removed.
        """
        async with self._acting:
            (self._file.directory / PAUSE_NAME).unlink(missing_ok=True)
            self.freeze = self.earlier = None
