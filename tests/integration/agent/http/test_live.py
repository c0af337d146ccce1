"""The dashboard's event stream sends each section when it changes, to a limited number of readers."""

import json
from contextlib import AsyncExitStack, asynccontextmanager

import trio

from gossip.agent.agent import Extension, Section
from gossip.agent.http import app
from tests.integration.agent.harness import eventually, join, running
from tests.integration.agent.http.web import ask
from tests.support.waiting import TIMEOUT

HTTP = {"http": "127.0.0.1:0"}


@asynccontextmanager
async def reading(agent):
    """Open the stream, and yield a function that waits until a condition holds for the streamed state."""
    host, _, port = agent.dashboard.address.rpartition(":")
    async with await trio.open_tcp_stream(host, int(port)) as stream:
        await stream.send_all(b"GET /v1/events HTTP/1.1\r\nHost: 127.0.0.1\r\n\r\n")
        received = b""

        async def until(holds):
            nonlocal received
            with trio.fail_after(TIMEOUT):
                while True:
                    for event in received.split(b"\n\n")[:-1]:
                        data = event.partition(b"data: ")[2]
                        if data.startswith(b'{"observer"') and holds(json.loads(data)):
                            return
                    received += await stream.receive_some()

        yield until


def has(name, status):
    return lambda state: any((m["name"], m["status"]) == (name, status) for m in state["members"])


async def test_change_is_pushed_to_readers():
    async with running("a", "127.135.1.1", **HTTP) as a, reading(a) as until:
        await until(has("a", "alive"))
        async with running("b", "127.135.1.2") as b:
            await join(a, b)
            await until(has("b", "alive"))


async def test_no_snapshot_is_taken_without_readers(monkeypatch):
    monkeypatch.setattr(app, "IDLE_INTERVAL", 0.01)  # only a write shows that the reader has gone
    async with running("a", "127.135.1.3", **HTTP) as agent:
        async with reading(agent) as until:
            await until(has("a", "alive"))
            assert agent.dashboard._live._latest
        await eventually(lambda: not agent.dashboard._live._readers, "the reader's end")
        assert not agent.dashboard._live._latest


async def test_number_of_readers_is_limited(monkeypatch):
    monkeypatch.setattr(app, "MAX_READERS", 2)
    async with running("a", "127.135.1.4", **HTTP) as agent, AsyncExitStack() as pages:
        for _ in range(2):
            await (await pages.enter_async_context(reading(agent)))(has("a", "alive"))
        status, _, body = await ask(agent, "/v1/events")
    assert (status, json.loads(body)) == (503, {"error": "2 pages are open already"})


async def test_failing_section_does_not_affect_the_others(caplog):
    async def broken():
        raise ZeroDivisionError

    async def unspeakable():
        return object()

    async def nothing():
        return ()

    sections = [Section("broken", broken, nothing), Section("unspeakable", unspeakable, nothing)]
    extension = Extension(sections=lambda _: sections)
    async with running("a", "127.135.1.5", extension=extension, **HTTP) as agent, reading(agent) as until:
        await until(has("a", "alive"))
        async with running("b", "127.135.1.6") as b:
            await join(agent, b)
            await until(has("b", "alive"))
    assert "section broken" in {getattr(record, "place", "") for record in caplog.records}
