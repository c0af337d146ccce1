"""A host that asks for its notes learns which ports are unreachable. An undone edit has a note."""

import pytest

from gossip.drain.health_query import HOST_HEALTH, NOTES, decode_notes
from gossip.serf.queries import QueryRequest
from tests.integration.lb.daemon.daemon_harness import request
from tests.integration.lb.run_harness import balancing
from tests.support.real_haproxy import free_port
from tests.support.waiting import TIMEOUT, Retry

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]


async def test_each_host_is_told_only_its_own_unreachable_port(site):
    ports = {"a": free_port(), "b": free_port()}
    query = QueryRequest(name=HOST_HEALTH, payload=NOTES, wants_acks=False, timeout=TIMEOUT)
    async with balancing(site) as scene:
        hosts = {name: await scene.join_server(name, port) for name, port in ports.items()}
        await scene.runs("a", "b")
        async for attempt in Retry():
            with attempt:
                for name, host in hosts.items():
                    (response,) = await host.queries.collect(query, 1)
                    assert decode_notes(response.payload).unconnected_ports == [ports[name]]


async def test_another_member_learns_which_host_accepts_no_connections(site):
    query = QueryRequest(name=HOST_HEALTH, payload=NOTES, wants_acks=False, timeout=TIMEOUT)
    async with balancing(site) as scene:
        await scene.join_server("a", free_port())
        observer = await scene.join("observer")
        await scene.runs("a")
        async for attempt in Retry():
            with attempt:
                (response,) = await observer.queries.collect(query, 1)
                ports, texts = decode_notes(response.payload)
                assert not ports
                assert any("on a: nothing accepts connections" in text for text in texts)


async def test_status_names_a_manual_edit_after_it_was_undone(site):
    async with balancing(site, reconcile_interval=0.1) as scene:
        await scene.join_server("a", free_port())
        await scene.runs("a")
        assert "manual edit" not in [note["kind"] for note in (await request(site))["notes"]]
        site.config.write_bytes(site.config.read_bytes() + b"# my edit\n")
        async for attempt in Retry():
            with attempt:
                assert "manual edit" in [note["kind"] for note in (await request(site))["notes"]]
                assert b"# my edit" not in site.config.read_bytes()
