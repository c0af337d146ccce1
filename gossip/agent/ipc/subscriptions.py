"""The subscriptions of IPC connections: events, query responses and log lines (docs/protocol 6.4).

Each subscription has a bounded queue. If the client does not read fast enough, records are dropped and
counted, so the producer never waits.
"""

import logging
import threading
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from contextlib import suppress

import trio

from gossip.agent.agent import Agent
from gossip.agent.coalesce import CoalescedEvents, MemberChanges
from gossip.agent.ipc.output import Output
from gossip.agent.supervise import keep_running
from gossip.ipc.bodies import LogLine, Record, StreamEvent
from gossip.ipc.events import EventFilter
from gossip.ipc.protocol import encode_record
from gossip.ipc.query_bodies import QueryRecord
from gossip.serf.effects import QueryAcked, QueryAnswered, QueryFinished
from gossip.serf.queries import IncomingQuery
from gossip.serving.batches import collect_in_batches
from gossip.serving.log.handlers import LEVELS, LogRing
from gossip.wire.serf_messages import UserEvent

QUEUED_RECORDS = 512
"""The size of a subscription's queue, the same as in Serf."""

log = logging.getLogger("gossip.agent")


class Flush:
    """A queue entry that makes the writer task finish a partly written record."""


class Subscription:
    """A queue of records for the client that subscribed with sequence number `seq`."""

    def __init__(self, seq: int) -> None:
        self.seq = seq
        self.dropped = 0
        self.is_pumped = False  # True once a task is writing the queued records
        self._unwritten = 0  # entries that are queued, or that the task is writing
        self._send, self._receive = trio.open_memory_channel[Record | Flush](QUEUED_RECORDS)

    def offer(self, record: Record) -> None:
        """Queue `record`, or drop it if the queue is full or closed."""
        try:
            self._enqueue(record)
        except trio.WouldBlock:
            self.dropped += 1
            # Log only once. Otherwise a monitor would be sent a warning for each line that it drops.
            if self.dropped == 1:
                log.warning("ipc client reads too slowly: records dropped", extra={"seq": self.seq})
        except trio.ClosedResourceError:
            pass

    def close(self) -> None:
        """Stop accepting and sending records. A write that is in progress still completes."""
        self._send.close()
        self._receive.close()

    async def pump(self, write: Callable[[bytes], Awaitable[None]]) -> None:
        """Write records until closed."""
        with suppress(trio.EndOfChannel, trio.ClosedResourceError):
            while True:
                entry = await self._receive.receive()
                await write(b"" if isinstance(entry, Flush) else encode_record(self.seq, entry))
                self._unwritten -= 1

    def _enqueue(self, entry: Record | Flush) -> None:
        self._send.send_nowait(entry)
        self._unwritten += 1


class EventStream(Subscription):
    """The subscription created by the ``stream`` command."""

    def __init__(
        self, seq: int, wanted: EventFilter, number: Callable[[IncomingQuery], int], output: Output
    ) -> None:
        """Subscribe to the events that match `wanted`.

        `number` registers a query with the stream's connection, and returns the ID for responding to it.
        """
        super().__init__(seq)
        self.wanted = wanted
        self.number = number
        self._output = output

    def offer(self, record: Record) -> None:
        """Write `record` at once if nothing is ahead of it. Otherwise queue it.

        Waking the writer task for each event would take a quarter of a busy agent's CPU time.
        """
        if self._unwritten or not self._output.is_idle:
            super().offer(record)
            return
        is_complete = self._output.write_nowait(encode_record(self.seq, record))
        if not is_complete:
            self._enqueue(Flush())


class EventFeed:
    """Converts the agent's events into records for all event streams.

    It starts observing when the first stream is added.
    """

    def __init__(self, agent: Agent, nursery: trio.Nursery) -> None:
        self._agent = agent
        self._nursery = nursery
        self._events: CoalescedEvents | None = None
        self._streams: dict[EventStream, None] = {}

    def add(self, stream: EventStream) -> None:
        """Send events to `stream` from now on."""
        self._streams[stream] = None
        self._agent.holds.subscriptions.update(name for _, name in stream.wanted.wanted)
        if self._events is None:
            self._events = CoalescedEvents(
                self._on_event, self._on_changes, self._agent.driver.node.members()
            )
            self._agent.driver.observers.append(self._events.observe)
            self._agent.queries.respondents.append(self._on_query)
            self._nursery.start_soon(keep_running, CoalescedEvents.run, self._events, self._agent.bugs)
        self._events.note_new_subscriber()

    def remove(self, stream: EventStream) -> None:
        """Stop sending events to `stream`."""
        if stream in self._streams:
            del self._streams[stream]
            self._agent.holds.subscriptions -= Counter(name for _, name in stream.wanted.wanted)

    def close(self) -> None:
        """Stop observing the agent."""
        if self._events is not None:
            self._agent.driver.observers.remove(self._events.observe)
            self._agent.queries.respondents.remove(self._on_query)

    def _on_event(self, event: UserEvent) -> None:
        self._publish("user", event.name, _user_record(event))

    async def _on_changes(self, changes: MemberChanges) -> None:
        members = await collect_in_batches(member.to_fields() for member in changes.members)
        self._publish(changes.kind, "", StreamEvent.from_fields({"Event": changes.kind, "Members": members}))

    def _publish(self, kind: str, name: str, record: StreamEvent) -> None:
        for stream in list(self._streams):
            if stream.wanted.admits(kind, name):
                stream.offer(record)

    def _on_query(self, query: IncomingQuery) -> None:
        """Forward an incoming query to the matching streams. Each connection assigns its own query ID."""
        for stream in list(self._streams):
            if stream.wanted.admits("query", query.name):
                fields = {
                    "Event": "query",
                    "ID": stream.number(query),
                    "LTime": query.ltime,
                    "Name": query.name,
                    "Payload": query.payload,
                }
                stream.offer(StreamEvent("query", fields))


class QuerySubscription(Subscription):
    """The acks and responses to a query that the client sent."""

    token = 0  # identifies the query once it has been sent
    _is_done = False

    def listen(self, effect: QueryAcked | QueryAnswered | QueryFinished) -> None:
        """Queue an ack or a response, or record that the query has finished."""
        if isinstance(effect, QueryAcked):
            self.offer(QueryRecord("ack", effect.origin))
        elif isinstance(effect, QueryAnswered):
            self.offer(QueryRecord("response", effect.origin, effect.payload))
        else:
            self._is_done = True
            self._send.close()

    async def pump(self, write: Callable[[bytes], Awaitable[None]]) -> None:
        """Write records until the query finishes. The final "done" record is never dropped."""
        await super().pump(write)
        if self._is_done:
            await write(encode_record(self.seq, QueryRecord("done")))


class Monitor(Subscription):
    """The subscription created by the ``monitor`` command.

    It sends buffered log lines, and then live ones.
    """

    def __init__(self, seq: int, ring: LogRing, level: str) -> None:
        super().__init__(seq)
        self._ring = ring
        self._thread = threading.get_ident()
        self._trio = trio.lowlevel.current_trio_token()
        self._history: Iterable[str] = ring.subscribe(self._on_log_line, LEVELS[level])

    def close(self) -> None:
        """Unsubscribe from the log, and close the subscription."""
        self._ring.unsubscribe(self._on_log_line)
        self._history = ()
        super().close()

    async def pump(self, write: Callable[[bytes], Awaitable[None]]) -> None:
        """Write lines until closed."""
        for line in list(self._history):
            await write(encode_record(self.seq, LogLine(line)))
            if not self._history:
                return  # the subscription was closed during the write
        self._history = ()
        await super().pump(write)

    def _on_log_line(self, _level: int, line: str) -> None:
        """Queue a log line. The logging thread calls this, and it may not be Trio's thread."""
        if threading.get_ident() == self._thread:
            self.offer(LogLine(line))
        else:
            with suppress(trio.RunFinishedError):
                self._trio.run_sync_soon(self.offer, LogLine(line))


def _user_record(event: UserEvent) -> StreamEvent:
    return StreamEvent(
        "user",
        {
            "Coalesce": event.coalesce,
            "Event": "user",
            "LTime": event.ltime,
            "Name": event.name,
            "Payload": event.payload,
        },
    )
