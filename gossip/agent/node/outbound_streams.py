"""Opens the outgoing TCP streams that the node requests: push/pulls, fallback pings and joins."""

import errno
import logging
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Protocol

import trio

from gossip.agent.node.event_log import MemberEventLog
from gossip.agent.node.join import Apply, Joins
from gossip.agent.node.streams import NoReplyError, StreamHost, Streams
from gossip.agent.node.transport import dial_error
from gossip.errors import RemoteProtocolError
from gossip.serf.local_state import OwnState
from gossip.serving.log.exceptions import BugReporter
from gossip.serving.resolve import SeedResolver
from gossip.swim.effects import OpenPushPull, OpenStreamPing
from gossip.swim.probe import Probe
from gossip.wire.address import Address
from gossip.wire.codec import encode
from gossip.wire.messages import Ack, Ping, PushPull

MAX_OUTGOING_STREAMS = 64
"""Maximum number of concurrent outgoing streams. It is reached only if peers have stopped responding."""

NO_LISTENER_ERRNOS = frozenset((errno.ECONNREFUSED, errno.EHOSTUNREACH))
"""The errors with which a host or the network reports that no agent is listening at an address."""

log = logging.getLogger("gossip.agent")


class OutgoingHost(StreamHost, Protocol):
    """The part of the driver's interface that `OutgoingStreams` uses."""

    event_log: MemberEventLog

    @property
    def apply(self) -> Apply:
        """A function that runs a command on the node and carries out its effects."""


class OutgoingStreams:
    """Runs each outgoing stream as a background task in `nursery`, which the driver sets while it runs."""

    def __init__(self, host: OutgoingHost, streams: Streams, default_port: int) -> None:
        self.nursery: trio.Nursery | None = None
        self.count = 0  # streams currently open, excluding those for joins
        self.skipped = 0  # streams not opened because the limit was reached
        postponed, resolver = host.own_address.postponed, SeedResolver(default_port)
        self.joins = Joins(host.node, self._exchange_for_join, host.apply, self._start, postponed, resolver)
        self._host = host
        self._streams = streams
        self._bugs = BugReporter()

    def carry_out(self, effect: OpenPushPull | OpenStreamPing) -> None:
        """Open the stream that `effect` requests, unless too many streams are open."""
        if self.count >= MAX_OUTGOING_STREAMS:
            self.skipped += 1
            if isinstance(effect, OpenStreamPing):  # report it, or the node would blame the peer
                self._ping_failed(effect, "too many streams are open")
            return
        self.count += 1
        if isinstance(effect, OpenPushPull):
            self._start(partial(self._anti_entropy, effect))
        else:
            self._start(partial(self._ping, effect))

    async def push_pull(
        self, to: Address, names: Sequence[str] = (), *, join: bool, replay: bool = False
    ) -> PushPull:
        """Exchange full state with the node at `to`, then merge the peer's state and return it.

        With `names`, the node must be one of those members (see `SerfNode.expected_names`).

        Raises:
            OSError: the connection could not be opened or was lost, or another agent has the address.
            RemoteProtocolError: the peer's state is malformed, or its protocol versions are incompatible.
            trio.TooSlowError: the exchange took longer than the stream timeout.
        """
        if names:
            await self._check_name(to, names)
        own_address = self._host.own_address
        sent = own_address.current

        def take_state() -> OwnState:
            nonlocal sent
            sent = own_address.current
            return self._host.node.own_state(join=join)

        with own_address.dialing(to):
            reply = await self._streams.exchange(to, take_state, partial(own_address.connected, to))
        if not isinstance(reply, PushPull):
            raise RemoteProtocolError(f"answered a push/pull with {type(reply).__name__}")
        own_address.replied(reply, sent.host)
        peer = self._host.node.swim.table.name_at.get(to) or str(to)
        await self._host.merge(reply, initiated=True, replay=replay, peer=peer)
        return reply

    async def _check_name(self, to: Address, names: Sequence[str]) -> None:
        for name in names:
            with suppress(NoReplyError):
                if isinstance(await self._streams.exchange(to, encode(Ping(0, name))), Ack):
                    return
        raise ConnectionError(f"the agent at this address is not {' or '.join(names)}")

    def _start(self, task: Callable[[], Awaitable[None]]) -> None:
        assert self.nursery is not None
        self.nursery.start_soon(self._run_and_log_errors, task)

    async def _run_and_log_errors(self, task: Callable[[], Awaitable[None]]) -> None:
        try:
            await task()
        except* Exception as group:
            self._bugs.report("outgoing stream", group, "the stream is closed")

    async def _anti_entropy(self, effect: OpenPushPull) -> None:
        """Carry out `OpenPushPull`.

        Connection errors are only logged; the failure detector handles dead peers.
        """
        try:
            await self.push_pull(
                effect.to, self._host.node.expected_names(effect), join=effect.join, replay=True
            )
        except RemoteProtocolError as error:
            self._host.complain(str(effect.to), str(error))
        except (OSError, trio.TooSlowError) as error:
            extra = {"member": effect.node, "reason": dial_error(error, effect.to)}
            log.debug("push/pull failed", extra=extra)
        finally:
            self.count -= 1

    async def _ping(self, effect: OpenStreamPing) -> None:
        """Carry out `OpenStreamPing`. A timeout is not reported, because the node has its own deadline."""
        probe = self._host.node.swim.detector.find_probe(effect.seq)  # None for a ping of `gossip doctor`
        try:
            with trio.move_on_at(effect.deadline):
                reply = await self._streams.exchange(effect.to, effect.ping, partial(self._accepted, effect))
                if isinstance(reply, Ack) and reply.seq == effect.seq:
                    self._host.apply(lambda node, now: node.stream_ping_answered(effect.seq, now))
                    if probe is not None:
                        self._start(partial(self._warn_unless_udp_acks, effect, probe))
        except (OSError, RemoteProtocolError, trio.TooSlowError) as error:
            reason = dial_error(error, effect.to)
            refused = isinstance(error, OSError) and error.errno in NO_LISTENER_ERRNOS
            self._ping_failed(effect, reason, refused=refused)
            log.debug("stream ping failed", extra={"member": effect.node, "reason": reason})
        finally:
            self.count -= 1

    async def _warn_unless_udp_acks(self, ping: OpenStreamPing, probe: Probe) -> None:
        """Warn if `probe`, whose `ping` was acked over TCP, has no UDP ack at its deadline."""
        await trio.sleep_until(probe.deadline)
        member = self._host.node.member(ping.node)
        if probe.is_acked:  # the member is slow, but UDP gets through
            self._host.symptoms.tcp_only.pop(ping.node, None)
        elif member is not None:
            self._host.symptoms.tcp_only_probe(member, self._host.now())
            self._host.event_log.report_tcp_only(ping.node, ping.to, self._host.now())

    async def _accepted(self, ping: OpenStreamPing, _local: str) -> None:
        self._host.symptoms.connection_accepted(ping.node, self._host.now())
        self._host.apply(lambda node, now: node.stream_ping_accepted(ping.seq, now))

    def _ping_failed(self, ping: OpenStreamPing, reason: str, *, refused: bool = False) -> None:
        self._host.apply(lambda node, now: node.stream_ping_failed(ping.seq, reason, now, refused=refused))

    async def _exchange_for_join(self, to: Address, names: Sequence[str], *, replay: bool) -> PushPull:
        try:
            return await self.push_pull(to, names, join=True, replay=replay)
        except RemoteProtocolError as error:
            self._host.symptoms.complaint(str(to), str(error), self._host.now())
            raise
