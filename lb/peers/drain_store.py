"""Stores which members an operator has drained. For each member, the latest record wins.

Each balancer saves all records in a file, so a drain survives restarts of the balancer and of the server.
"""

import logging
import time
from collections.abc import Iterable, Sequence

import msgspec
from msgspec import Struct

from gossip.errors import GossipError, RemoteProtocolError
from gossip.text.phrases import listed
from lb.haproxy.files.config_file import ConfigFile
from lb.state_files.state_file import StateFile

log = logging.getLogger("lb")

DRAINS_NAME = ".lb.drains"
MAX_DRAINS = 200
"""Maximum number of records, including undrains. At the limit, the oldest undrain is dropped first."""
MAX_NAME_BYTES = 128
"""The longest name that Serf permits."""
MILLISECONDS = 1000


class DrainRecord(Struct, frozen=True, array_like=True):
    """A drain (`is_on`) or undrain of a member, and when the operator requested it (Unix time in ms)."""

    name: bytes  # the raw name, which may not be valid UTF-8
    is_on: bool
    at: int

    @property
    def member(self) -> str:
        """The member's name."""
        return self.name.decode("utf-8", "surrogateescape")


class FullError(GossipError):
    """The store has reached its size limit, so another drain cannot be recorded."""


class DrainStore:
    """The latest drain record of each member, saved next to `file`."""

    def __init__(self, file: ConfigFile) -> None:
        self._file = StateFile(file.files, DRAINS_NAME, tuple[DrainRecord, ...])
        self._records: dict[bytes, DrainRecord] = {}

    @property
    def records(self) -> tuple[DrainRecord, ...]:
        """All records, oldest first."""
        return tuple(sorted(self._records.values(), key=lambda drain: drain.at))

    @property
    def members(self) -> dict[str, int]:
        """The drained members, each with the time of its drain (Unix time in ms)."""
        return {drain.member: drain.at for drain in self._records.values() if drain.is_on}

    def is_known(self, member: str) -> bool:
        """Return whether there is a record for `member`."""
        return member.encode("utf-8", "surrogateescape") in self._records

    def new_record(self, member: str, *, is_on: bool) -> DrainRecord:
        """Return a new record for `member`, later than its current record. Pass it to `merge` to apply it."""
        name = member.encode("utf-8", "surrogateescape")
        before = self._records.get(name)
        at = round(time.time() * MILLISECONDS)
        return DrainRecord(name, is_on, at if before is None else max(at, before.at + 1))

    def merge(self, records: Iterable[DrainRecord]) -> None:
        """Store the `records` that are newer than the known records.

        Raises:
            FullError: too many members are drained to store all `records`. Those that fit are still stored.
        """
        rejected: list[str] = []
        # Undrains first: they make room.
        for record in sorted(records, key=lambda record: record.is_on):
            known = self._records.get(record.name)
            if known is not None and known.at >= record.at:
                continue
            if known is None and not self._make_room():
                rejected.append(record.member)
                continue
            self._records[record.name] = record
        if rejected:
            names = listed([repr(name) for name in rejected], 1)
            raise FullError(
                f"{MAX_DRAINS} servers are drained already, so there is no room for {names}; "
                "end a drain with 'gossip-lb undrain'"
            )

    def load(self) -> None:
        """Load the records that the previous run saved. This method blocks.

        Raises:
            SwapError: the file cannot be read.
        """
        self.merge(self._file.load() or ())

    def save(self, records: Sequence[DrainRecord]) -> None:
        """Save `records` for the next run. This method blocks.

        Raises:
            SwapError: the file cannot be written.
        """
        self._file.save(tuple(records))

    def _make_room(self) -> bool:
        """Return whether there is room for another record, if need be after dropping the oldest undrain."""
        if len(self._records) < MAX_DRAINS:
            return True
        oldest = next((drain for drain in self.records if not drain.is_on), None)
        if oldest is None:
            return False
        del self._records[oldest.name]
        log.info("oldest undrain record dropped", extra={"member": oldest.member, "limit": MAX_DRAINS})
        return True


def decode_records(payload: bytes) -> tuple[DrainRecord, ...]:
    """Decode the drain records in a message from another balancer.

    Raises:
        RemoteProtocolError: the message is malformed.
    """
    try:
        records = msgspec.msgpack.decode(payload, type=tuple[DrainRecord, ...])
    except (msgspec.MsgspecError, ValueError, RecursionError) as error:
        raise RemoteProtocolError(str(error)) from None
    if any(not 0 < len(record.name) <= MAX_NAME_BYTES or not 0 <= record.at < 2**53 for record in records):
        raise RemoteProtocolError("a name or a time is out of range")
    return records
