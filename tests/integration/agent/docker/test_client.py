"""A broken engine, or another program at the socket, causes one error: no hang and no unbounded memory."""

from contextlib import asynccontextmanager, suppress
from functools import partial

import pytest
import trio

from gossip.agent.docker import client as limits
from gossip.agent.docker.client import EngineClient, EngineError
from gossip.agent.docker.containers import Containers
from gossip.agent.docker.watcher import Watcher
from tests.integration.agent.harness import running
from tests.support.real_haproxy import HOST
from tests.support.waiting import eventually_async

VERSION = b'{"ApiVersion": "1.52", "MinAPIVersion": "1.44"}'


def http(body, status=b"200 OK"):
    return b"HTTP/1.1 %b\r\nContent-Length: %d\r\n\r\n%b" % (status, len(body), body)


@asynccontextmanager
async def serving(folder, *responses):
    """Serve one canned response per connection (None: never respond), and record the request targets."""
    targets, rest = [], iter(responses)
    sock = trio.socket.socket(trio.socket.AF_UNIX)
    await sock.bind(str(folder / "docker.sock"))
    sock.listen()

    async def serve(stream):
        async with stream:
            head = await stream.receive_some(65536)
            targets.append(head.split()[1].decode())
            response = next(rest)
            if response is None:
                await trio.sleep_forever()
            with suppress(trio.BrokenResourceError):  # the client stops reading at its limit
                for part in (response,) if isinstance(response, bytes) else response:
                    await stream.send_all(part)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(partial(trio.serve_listeners, serve, [trio.SocketListener(sock)]))
        yield EngineClient(str(folder / "docker.sock")), targets
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize(
    ("oldest", "newest", "negotiated"),
    [("1.12", "1.41", "1.41"), ("1.44", "1.52", "1.44"), ("1.12", "1.24", "1.24"), ("", "1.43", "1.41")],
)
async def test_the_negotiated_version_is_supported_by_the_engine(tmp_path, oldest, newest, negotiated):
    version = b'{"ApiVersion": "%b", "MinAPIVersion": "%b"}' % (newest.encode(), oldest.encode())
    async with serving(tmp_path, http(version), http(b"null", b"404 Not Found")) as (engine, targets):
        assert (await engine.negotiate()).api == negotiated
        assert await engine.inspect("abc") is None
    assert targets == ["/version", f"/v{negotiated}/containers/abc/json"]


@pytest.mark.parametrize(
    ("response", "reason"),
    [
        (b"", "the Docker daemon closed the connection"),
        (b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n{}", "the Docker daemon closed the connection"),
        (b"SSH-2.0-OpenSSH\r\n\r\n", "the response is not HTTP: illegal status line"),
        (b"HTTP/1.1 200 OK\r\nA: " + b"a" * 100_000, "the response is not HTTP: Receive buffer too long"),
        (http(b"<html>"), "invalid response: JSON is malformed"),
        (http(b"[" * 100_000), "invalid response"),
        (http(b"{}"), "invalid response: Object missing required field `ApiVersion`"),
        (http(b'{"ApiVersion": "new"}'), "invalid API version 'new'"),
        (http(b"<h1>No</h1>", b"403 Forbidden"), "the Docker daemon rejected GET /version: status 403"),
        (http(b'{"message": "not now"}', b"500 Oh"), "the Docker daemon rejected GET /version: not now"),
        (http(b"{}", b"404 Not Found"), "GET /version returned 404"),
    ],
)
async def test_an_invalid_response_is_reported_with_its_reason(tmp_path, response, reason):
    async with serving(tmp_path, response) as (engine, _):
        with pytest.raises(EngineError) as caught:
            await engine.negotiate()
    assert str(caught.value).startswith(reason)


async def test_a_missing_socket_is_reported(tmp_path):
    with pytest.raises(EngineError, match="no such file or directory"):
        await EngineClient(str(tmp_path / "none")).negotiate()


async def test_a_response_above_the_size_limit_is_rejected(tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "MAX_BODY_BYTES", 1000)
    async with serving(tmp_path, http(VERSION + b" " * 1000)) as (engine, _):
        with pytest.raises(EngineError, match="longer than 1000 bytes"):
            await engine.negotiate()


async def test_a_request_times_out(tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "TIMEOUT", 0.05)
    async with serving(tmp_path, None) as (engine, _):
        with pytest.raises(EngineError, match="no response within"):
            await engine.negotiate()


async def test_events_are_read_line_by_line_however_they_arrive(tmp_path):
    head = b"HTTP/1.1 200 OK\r\n\r\n"
    parts = [head, b'{"Type": "container", "Acti', b'on": "start"}\n{"Action": "die"}\n\n', b'{"Action']
    async with serving(tmp_path, parts) as (engine, _), await engine.events() as events:
        actions = [event.action for event in await events.next_batch()]
        while len(actions) < 2:
            actions += [event.action for event in await events.next_batch()]
        assert actions == ["start", "die"]
        with pytest.raises(EngineError, match="the Docker daemon closed the event stream"):
            await events.next_batch()


async def test_an_event_above_the_size_limit_is_rejected(tmp_path, monkeypatch):
    monkeypatch.setattr(limits, "MAX_EVENT_BYTES", 1000)
    parts = [b"HTTP/1.1 200 OK\r\n\r\n", b"x" * 1001]
    async with serving(tmp_path, parts) as (engine, _), await engine.events() as events:
        with pytest.raises(EngineError, match="an event is longer than 1000 bytes"):
            await events.next_batch()


async def test_a_proxy_that_forbids_network_requests_means_no_network_labels(tmp_path):
    async with serving(tmp_path, http(b"no", b"403 Forbidden"), http(b"{}", b"500 Oh")) as (engine, _):
        assert await engine.network_labels("front") == {}
        with pytest.raises(EngineError, match="rejected GET /networks/front"):
            await engine.network_labels("front")


@pytest.mark.trio
async def test_the_watcher_does_not_fall_back_to_podman_while_docker_restarts(tmp_path):
    (tmp_path / "podman").mkdir()
    async with (
        running("a", HOST) as agent,
        serving(tmp_path, http(VERSION), b"") as (docker, to_docker),
        serving(tmp_path / "podman", None) as (podman, to_podman),
        trio.open_nursery() as nursery,
    ):
        watcher = Watcher(agent, (docker.path, podman.path), Containers(), lambda _: None)
        nursery.start_soon(watcher.run)
        await watcher.scanned.wait()
        assert len(to_docker) == 2
        first = watcher._client
        (tmp_path / "docker.sock").unlink()
        await eventually_async(lambda: watcher._client is not first)
        assert (watcher._client.path, to_podman) == (docker.path, [])
        nursery.cancel_scope.cancel()
