"""The bounded queues of IPC subscriptions."""

import logging
import socket
from contextlib import asynccontextmanager

import pytest
import trio

from gossip.agent.ipc.output import Output
from gossip.agent.ipc.subscriptions import QUEUED_RECORDS, EventStream, Monitor, Subscription
from gossip.ipc.bodies import LogLine
from gossip.ipc.events import EventFilter
from gossip.ipc.protocol import encode_record
from gossip.serving.log.handlers import LogRing


async def pumped(subscription):
    """Let `subscription` write for a moment and return what it wrote."""
    written = []

    async def write(data):
        await trio.lowlevel.checkpoint()
        written.append(data)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(subscription.pump, write)
        await trio.testing.wait_all_tasks_blocked()
        nursery.cancel_scope.cancel()
    return written


@asynccontextmanager
async def idle_event_stream():
    """Yield an event stream whose writer task is waiting, its output, and the client's socket."""
    ours, client = socket.socketpair()
    client.setblocking(False)
    with client, trio.socket.from_stdlib_socket(ours) as server:
        output = Output(trio.SocketStream(server))
        stream = EventStream(1, EventFilter.parse("*"), id, output)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(stream.pump, output.write)
            await trio.testing.wait_all_tasks_blocked()
            yield stream, output, client
            nursery.cancel_scope.cancel()


async def test_event_is_written_before_any_task_runs():
    async with idle_event_stream() as (stream, _, client):
        stream.offer(LogLine("x"))
        assert client.recv(100) == encode_record(1, LogLine("x"))


async def test_events_wait_for_a_due_response_and_keep_their_order():
    first, second, third = map(LogLine, "abc")
    async with idle_event_stream() as (stream, output, client):
        output.is_response_due = True
        stream.offer(first)
        with pytest.raises(BlockingIOError):
            client.recv(100)
        output.is_response_due = False
        stream.offer(second)
        await trio.testing.wait_all_tasks_blocked()
        stream.offer(third)
        assert client.recv(1000) == b"".join(encode_record(1, record) for record in (first, second, third))


@pytest.mark.parametrize("response", [b"", b"stopped"])
async def test_partly_written_event_is_completed_before_anything_else(response):
    record = LogLine("x" * 2**20)
    expected, received = encode_record(1, record) + response, b""
    async with idle_event_stream() as (stream, output, client), trio.open_nursery() as nursery:
        stream.offer(record)
        assert not output.is_idle
        if response:
            stream.close()
            nursery.start_soon(output.write, response)
        while len(received) < len(expected):
            await trio.lowlevel.wait_readable(client)
            received += client.recv(len(expected))
    assert received == expected


async def test_queue_drops_records_over_its_limit():
    subscription = Subscription(1)
    for _ in range(QUEUED_RECORDS):
        subscription.offer(LogLine("x"))
    assert subscription.dropped == 0
    subscription.offer(LogLine("x"))
    assert subscription.dropped == 1
    assert len(await pumped(subscription)) == QUEUED_RECORDS


async def test_closed_subscription_accepts_and_writes_nothing():
    subscription = Subscription(1)
    subscription.offer(LogLine("x"))
    subscription.close()
    subscription.offer(LogLine("y"))
    assert await pumped(subscription) == []
    assert subscription.dropped == 0


async def test_monitor_closed_during_buffered_lines_stops_sending():
    with LogRing("INFO") as ring:
        for number in range(3):
            logging.getLogger("gossip.agent").info("line %d", number)
        monitor = Monitor(1, ring, "INFO")
        written = []

        async def write(data):
            await trio.lowlevel.checkpoint()
            written.append(data)
            monitor.close()

        await monitor.pump(write)
    assert len(written) == 1


async def test_a_line_logged_after_trio_ended_is_dropped():
    with LogRing("INFO") as ring:
        monitor = Monitor(1, ring, "INFO")

        class Ended:
            def run_sync_soon(self, *_args):
                raise trio.RunFinishedError

        monitor._trio = Ended()
        await trio.to_thread.run_sync(monitor._on_log_line, 20, "late")
        assert await pumped(monitor) == []
        monitor.close()
