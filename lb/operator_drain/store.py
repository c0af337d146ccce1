"""Servers that a person has taken out of service, until he brings them back: the latest word counts.

Each balancer keeps all of them in a file, so they outlast its own restarts and those of the servers.
"""

from __future__ import annotations

import logging
import time
from typing import TYPE_CHECKING

import msgspec
from msgspec import Struct

from gossip.errors import GossipError
from lb.state_files import DamagedError, decode

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from lb.haproxy.files.config_file import ConfigFile

log = logging.getLogger("lb")

DRAINS_NAME = ".lb.drains"
MAX_DRAINS = 200
"""Words that are remembered, those that ended a drain included; at the limit the oldest of these go first."""
MAX_NAME_BYTES = 128
"""The longest name that Serf permits."""
MILLISECONDS = 1000


class DrainRecord(Struct, frozen=True, array_like=True):
    """A person's word about a member: drained or not, and when he said so (ms since 1970)."""

    name: bytes  # as gossiped: it may be no valid text
    is_on: bool
    at: int

    @property
    def member(self) -> str:
        """The member's name."""
        return self.name.decode("utf-8", "surrogateescape")


class FullError(GossipError):
    """There is no room for another drain."""


class DrainStore:
    """The words about all members, kept beside `file`."""

    def __init__(self, file: ConfigFile) -> None:
        self._file = file
        self._words: dict[bytes, DrainRecord] = {}

    @property
    def words(self) -> tuple[DrainRecord, ...]:
        """All of them, oldest first."""
        return tuple(sorted(self._words.values(), key=lambda drain: drain.at))

    @property
    def members(self) -> dict[str, int]:
        """The members that are drained, and since when (ms since 1970)."""
        return {drain.member: drain.at for drain in self._words.values() if drain.is_on}

    def is_known(self, member: str) -> bool:
        """Return whether there is a word about `member`."""
        return member.encode("utf-8", "surrogateescape") in self._words

    def say(self, member: str, *, is_on: bool) -> DrainRecord:
        """Return a new word about `member`, later than all others; it does not count yet."""
        name = member.encode("utf-8", "surrogateescape")
        before = self._words.get(name)
        at = round(time.time() * MILLISECONDS)
        return DrainRecord(name, is_on, at if before is None else max(at, before.at + 1))

    def merge(self, words: Iterable[DrainRecord]) -> bool:
        """Let `words` count if they are later than the known ones; return whether any is.

        Raises:
            FullError: so many members are drained that there is no room for another one. All of
                `words` that have room count nevertheless.
        """
        has_news = False
        rejected: list[str] = []
        # Undrains first: they make room.
        for word in sorted(words, key=lambda word: word.is_on):
            known = self._words.get(word.name)
            if known is not None and known.at >= word.at:
                continue
            if known is None and not self._make_room():
                rejected.append(word.member)
                continue
            self._words[word.name] = word
            has_news = True
        if rejected:
            raise FullError(
                f"{MAX_DRAINS} servers are drained already, so there is no room for {rejected[0]!r}"
                + (f" and {len(rejected) - 1} more" if len(rejected) > 1 else "")
                + "; end a drain with 'gossip-lb undrain'"
            )
        return has_news

    def load(self) -> None:
        """Read what an earlier run kept; blocks.

        Raises:
            SwapError, DamagedError: it cannot be read.
        """
        content = self._file.read_beside(DRAINS_NAME)
        if content is not None:
            self.merge(decode(content, tuple[DrainRecord, ...]))

    def save(self, words: Sequence[DrainRecord]) -> None:
        """Keep `words` for the next run; blocks.

        Raises:
            SwapError: the file cannot be written.
        """
        self._file.write_beside(DRAINS_NAME, msgspec.json.encode(words) + b"\n")

    def _make_room(self) -> bool:
        """Return whether there is room for another record, if need be after dropping the oldest undrain."""
        if len(self._words) < MAX_DRAINS:
            return True
        oldest = next((drain for drain in self.words if not drain.is_on), None)
        if oldest is None:
            return False
        del self._words[oldest.name]
        log.info("oldest undrain record dropped", extra={"member": oldest.member, "limit": MAX_DRAINS})
        return True


def read_words(payload: bytes) -> tuple[DrainRecord, ...]:
    """Read a message of another balancer.

    Raises:
        DamagedError: it is none.
    """
    try:
        words = msgspec.msgpack.decode(payload, type=tuple[DrainRecord, ...])
    except (msgspec.MsgspecError, ValueError, RecursionError) as error:
        raise DamagedError(str(error)) from None
    if any(not 0 < len(word.name) <= MAX_NAME_BYTES or not 0 <= word.at < 2**53 for word in words):
        raise DamagedError("a name or a time is out of range")
    return words
