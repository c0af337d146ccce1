"""Reads and writes Serf's snapshot format (Serf `snapshot.go`; docs/protocol 5.13).

The format is text with one record per line: ``alive: NAME IP:PORT``, ``not-alive: NAME``, ``clock: N``,
``event-clock: N``, ``query-clock: N`` or ``leave``. The last record about a member or clock wins.
``coordinate: …`` and ``# …`` lines are ignored.

Serf forgets failed members. This agent keeps them as ``# failed: NAME IP:PORT``, which Serf reads as a
comment, because they are the members to contact after a long partition.

This module handles only the text. `gossip.agent.state.snapshot` handles the file.
"""

from collections.abc import Iterable
from ipaddress import ip_address

from msgspec import Struct

from gossip.errors import GossipError
from gossip.serf.members import MemberStatus, SerfMember
from gossip.serf.saved_state import KnownPeer, SavedState
from gossip.text.host_port import parse_port
from gossip.wire.address import Address
from gossip.wire.messages import MAX_NAME_BYTES
from gossip.wire.serf_messages import MAX_U64

ALIVE, NOT_ALIVE, FAILED = b"alive: ", b"not-alive: ", b"# failed: "
CLOCK, EVENT_CLOCK, QUERY_CLOCK = b"clock: ", b"event-clock: ", b"query-clock: "
LEAVE = b"leave"
_CLOCKS = (CLOCK, EVENT_CLOCK, QUERY_CLOCK)
_KINDS = (ALIVE, NOT_ALIVE, *_CLOCKS, LEAVE, b"coordinate: ")

Clocks = tuple[int, int, int]
"""The latest Lamport times of member intents, user events and queries."""


class NotASnapshotError(GossipError):
    """The text is not a snapshot. The message shows what was found instead of a record."""


class SnapshotContent(Struct, frozen=True, kw_only=True):
    """The content of a snapshot."""

    clocks: Clocks = (0, 0, 0)
    alive: tuple[KnownPeer, ...] = ()
    failed: tuple[KnownPeer, ...] = ()
    length: int = 0  # bytes up to the end of the last complete line
    skipped: int = 0  # complete lines that are not records

    @property
    def saved(self) -> SavedState:
        """The state from which the next run starts."""
        member_time, event_time, query_time = self.clocks
        return SavedState(
            member_time=member_time,
            event_time=event_time,
            query_time=query_time,
            peers=self.alive,
            failed=self.failed,
        )


def read_snapshot(text: bytes, *, rejoin: bool) -> SnapshotContent:
    """Parse a snapshot. An incomplete last line, as left by a crash, is ignored.

    With `rejoin`, a ``leave`` record is ignored, so the records before it still apply.

    Raises:
        NotASnapshotError: the text does not begin with a record, and most of its lines are not records.
    """
    reader = _Reader(rejoin=rejoin)
    *lines, rest = text.split(b"\n")
    for line in lines:
        reader.take(line)
    if reader.invalid_first_line and reader.skipped > reader.records:  # otherwise only the start is damaged
        raise _not_a_snapshot(reader.invalid_first_line)
    if not reader.records and not _may_begin_a_record(rest):
        raise _not_a_snapshot(rest)
    # A truncated snapshot may consist of one comment. Several comments indicate another kind of file.
    if not reader.records and reader.comments > 1 and not rest.startswith(_KINDS):
        raise NotASnapshotError("it contains only comments")
    return SnapshotContent(
        clocks=(reader.clocks[CLOCK], reader.clocks[EVENT_CLOCK], reader.clocks[QUERY_CLOCK]),
        alive=tuple(KnownPeer(name, where) for name, where in reader.alive.items()),
        failed=tuple(KnownPeer(name, where) for name, where in reader.failed.items()),
        length=len(text) - len(rest),
        skipped=reader.skipped,
    )


def _not_a_snapshot(first_line: bytes) -> NotASnapshotError:
    return NotASnapshotError(f"it begins with {first_line[:40].decode('utf-8', 'backslashreplace')!r}")


def member_record(member: SerfMember) -> bytes:
    """Return the record for the current status of `member`, or b"" if its name cannot be written."""
    name = _encoded(member.name)
    if not name:
        return b""
    if member.status is MemberStatus.LEFT:
        return gone_record(member.name)
    if member.status is MemberStatus.FAILED:
        return gone_record(member.name) + FAILED + name + _address_suffix(member.address)
    return ALIVE + name + _address_suffix(member.address)


def gone_record(name: str) -> bytes:
    """Return the record of a member that should no longer be contacted."""
    encoded = _encoded(name)
    return NOT_ALIVE + encoded + b"\n" if encoded else b""


def clock_records(before: Clocks, after: Clocks) -> bytes:
    """Return the records of the clocks that differ."""
    changed = zip(_CLOCKS, before, after, strict=True)
    return b"".join(kind + str(new).encode() + b"\n" for kind, old, new in changed if new != old)


def whole_snapshot(members: Iterable[SerfMember], unheard: Iterable[KnownPeer], clocks: Clocks) -> bytes:
    """Return a compacted snapshot of `members` and of the previous run's members not seen since."""
    known = [member_record(each) for each in members if each.status is not MemberStatus.LEFT]
    past = [ALIVE + name + _address_suffix(peer.address) for peer in unheard if (name := _encoded(peer.name))]
    return b"".join((*known, *past, clock_records((0, 0, 0), clocks)))


class _Reader:
    """Accumulates the state of a snapshot, line by line."""

    def __init__(self, *, rejoin: bool) -> None:
        self._rejoin = rejoin
        self.alive: dict[str, Address] = {}
        self.failed: dict[str, Address] = {}
        self.clocks = dict.fromkeys(_CLOCKS, 0)
        self.records = self.comments = self.skipped = 0
        self.invalid_first_line = b""  # the first line, if it is not a record

    def take(self, line: bytes) -> None:
        if b"\0" in line:  # a machine crash leaves zeros where a block was not written
            line = line.strip(b"\0")
            if any(kind.startswith(line) for kind in (*_KINDS, FAILED)):
                return  # at most the truncated start of a record
        if line.startswith(b"#") and not line.startswith(b"#!"):
            self.comments += 1
            if line.startswith(FAILED) and self._take_member(self.failed, line.removeprefix(FAILED)):
                self.records += 1
            return
        is_record = line == LEAVE if line.startswith(LEAVE) else line.startswith(_KINDS)
        if not is_record:
            if not self.records:
                self.invalid_first_line = self.invalid_first_line or line or b"\n"
            self.skipped += 1
            return
        self._take_record(line)

    def _take_record(self, line: bytes) -> None:
        self.records += 1
        if line == LEAVE:
            self._leave()
        elif line.startswith(ALIVE):
            self._take_member(self.alive, line.removeprefix(ALIVE))
        elif line.startswith(NOT_ALIVE):
            name = line.removeprefix(NOT_ALIVE).decode("utf-8", "surrogateescape")
            self.alive.pop(name, None)
            self.failed.pop(name, None)
        else:
            self._take_clock(line)

    def _leave(self) -> None:
        if self._rejoin:
            return
        self.alive.clear()
        self.failed.clear()
        self.clocks = dict.fromkeys(_CLOCKS, 0)

    def _take_member(self, where: dict[str, Address], rest: bytes) -> bool:
        """Parse a name and an address into `where`.

        If they are invalid, count a skipped line and return False.
        """
        name, space, address = rest.rpartition(b" ")
        parsed = _parsed(address)
        if not space or not 0 < len(name) <= MAX_NAME_BYTES or parsed is None:
            self.skipped += 1
            return False
        text = name.decode("utf-8", "surrogateescape")
        for known in (self.alive, self.failed):
            known.pop(text, None)
        where[text] = parsed
        return True

    def _take_clock(self, line: bytes) -> None:
        kind = next((kind for kind in _CLOCKS if line.startswith(kind)), None)
        if kind is None:
            return  # a coordinate, which Serf no longer reads either
        digits = line.removeprefix(kind)
        # int() would accept signs, spaces and underscores, and any number of digits.
        if digits.isdigit() and len(digits) <= len(str(MAX_U64)) and int(digits) <= MAX_U64:
            self.clocks[kind] = int(digits)
        else:
            self.skipped += 1


def _may_begin_a_record(rest: bytes) -> bool:
    """Return whether the last line could be the start of a record, or the zeros that a crash leaves."""
    rest = rest.rstrip(b"\0")
    return any(kind.startswith(rest) or rest.startswith(kind) for kind in (*_KINDS, b"#"))


def _parsed(address: bytes) -> Address | None:
    try:
        host, _, digits = address.decode("ascii").rpartition(":")
        port = parse_port(digits)
        return Address(str(ip_address(host.removeprefix("[").removesuffix("]"))), port) if port else None
    except ValueError:
        return None


def _encoded(name: str) -> bytes:
    """Encode a name for the file. Return b"" if a record cannot hold it, which a peer's name may cause.

    A newline would end the record. The reader would take a final NUL for the zeros that a crash leaves.
    """
    encoded = name.encode("utf-8", "surrogateescape")
    return b"" if b"\n" in encoded or encoded.endswith(b"\0") else encoded


def _address_suffix(address: Address) -> bytes:
    return f" {address}\n".encode()
