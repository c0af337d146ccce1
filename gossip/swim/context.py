"""The state that the SWIM and Serf layers of one node share.

The `Runtime` is created first and is passed to the components of both layers, so that every component is
fully initialised by its constructor.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from gossip.swim.dissemination import Backlog
from gossip.swim.timers import Deadlines

if TYPE_CHECKING:
    from random import Random


class Runtime:
    """A node's timers, its random generator, its queues' totals, and the tokens of finished broadcasts."""

    __slots__ = ("backlog", "deadlines", "finished", "rng")

    def __init__(self, rng: Random) -> None:
        self.rng = rng
        self.deadlines = Deadlines()
        self.finished: list[int] = []
        self.backlog = Backlog()
