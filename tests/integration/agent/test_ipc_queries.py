"""An IPC client receives queries and responds to them, and lists the cluster's keys."""

import json
from base64 import b64encode

import trio

from gossip.agent.ipc import connection
from gossip.agent.ipc.connection import NO_SUCH_QUERY
from gossip.serf.queries import QueryRequest
from tests.integration.agent.harness import ipc, join, running
from tests.integration.agent.keys_harness import OLD
from tests.support.isolation import free_block
from tests.support.waiting import TIMEOUT

HOST = f"{free_block()}.1"


async def receive_query(client):
    await client.receive()  # the header
    return await client.receive()


async def test_response_of_a_client_reaches_the_member_that_asked():
    async def respond():
        query = await receive_query(client)
        assert (query["Event"], query["Name"], query["Payload"]) == ("query", "load", b"now")
        assert await client.ask("respond", 3, {"ID": query["ID"], "Payload": b"0.5"}) == ""

    async with running("a", HOST) as a, ipc(a) as client, trio.open_nursery() as nursery:
        assert await client.ask("stream", 2, {"Type": "query:load"}) == ""
        nursery.start_soon(respond)
        assert await a.query("load", b"now", timeout=TIMEOUT) == {"a": b"0.5"}


async def test_only_the_oldest_query_is_forgotten_above_the_limit(monkeypatch):
    monkeypatch.setattr(connection, "MAX_ASKED_QUERIES", 2)
    async with running("a", HOST) as a, ipc(a) as client:
        assert await client.ask("stream", 2, {"Type": "query"}) == ""
        ids = []
        for _ in range(3):
            a.queries.ask(QueryRequest(name="load", timeout=TIMEOUT), lambda _effect: None)
            ids.append((await receive_query(client))["ID"])
        errors = [await client.ask("respond", 3, {"ID": number, "Payload": b""}) for number in ids]
    assert errors == [NO_SUCH_QUERY, "", ""]


async def test_key_list_that_does_not_fit_into_a_response_is_truncated(tmp_path):
    keys = [b64encode(bytes([number]) * 32).decode() for number in range(40)]
    (tmp_path / "keys").write_text(json.dumps(keys))
    settings = {"keyring_file": str(tmp_path / "keys"), "rpc_addr": f"unix:{tmp_path}/rpc"}
    async with running("a", HOST, **settings) as a, ipc(a) as client:
        assert await client.ask("list-keys", 2) == ""
        report = await client.receive()
    shown = len(report["Keys"])
    assert 10 < shown < len(keys)
    assert report["Keys"] == dict.fromkeys(keys[:shown], 1)
    assert report["Messages"] == {"a": f"truncated key list response, showing first {shown} of 40 keys"}


async def test_key_response_that_cannot_be_truncated_enough_is_logged(autojump_clock, tmp_path, caplog):
    settings = {"encrypt_key": OLD, "query_response_size_limit": 50, "rpc_addr": f"unix:{tmp_path}/rpc"}
    async with running("a", HOST, **settings) as a, ipc(a) as client:
        assert await client.ask("list-keys", 2) == "0/1 nodes reported success"
    assert "cannot answer a key query" in caplog.messages


async def test_key_command_fails_if_a_member_does_not_respond(autojump_clock, tmp_path):
    async with running("a", HOST, encrypt_key=OLD, rpc_addr=f"unix:{tmp_path}/rpc") as a, ipc(a) as client:
        async with running("b", HOST, encrypt_key=OLD) as b:
            await join(b, a)
        assert await client.ask("list-keys", 2) == "1/2 nodes reported success"
