"""The notes of ``gossip status``, from the host itself and from the load balancers, on virtual time."""

import socket
from contextlib import asynccontextmanager

import pytest
import trio
from msgspec.structs import replace

from gossip.agent.agent import Extension
from gossip.agent.ipc.commands import show_notes
from gossip.drain.health_query import HostNotes, encode_notes
from gossip.drain.protocol import TAG
from tests.integration.agent.harness import declare_failed, join
from tests.integration.agent.network.private_network import agent_at

pytestmark = [pytest.mark.needs("netns"), pytest.mark.usefixtures("dns")]

HOST, NAT, LB, OTHER = "10.0.1.1", "10.0.1.2", "10.0.1.3", "10.0.1.4"


@asynccontextmanager
async def balancer(host, ports=(), texts=()):
    """Run a member that has joined `host`, and responds with these notes as a load balancer does."""

    def respond(query):
        if (query.name, query.payload) == ("lb-host-health", b"notes"):
            lb.queries.respond(query, encode_notes(HostNotes(ports, texts)))

    async with agent_at("lb", LB, tags={TAG: "1"}) as lb:
        lb.queries.respondents.append(respond)
        await join(host, lb)
        yield lb


async def notes(agent):
    """Return the agent's notes, and the seconds that they took, to a tenth."""
    start = trio.current_time()
    texts = (await show_notes(agent, None)).texts
    return texts, round(trio.current_time() - start, 1)


async def test_only_live_load_balancers_are_queried_and_waited_for(autojump_clock):
    async with agent_at("web", HOST) as web, agent_at("db", NAT) as db:
        queries = []
        db.queries.respondents.append(queries.append)
        await join(web, db)
        assert await notes(web) == ((), 0)
        async with balancer(web, texts=["a disk is full"]):
            async with agent_at("lb-2", OTHER, tags={TAG: "1"}) as silent:
                await join(web, silent)
                await trio.sleep(3)
                assert await notes(web) == (("at lb, a disk is full",), 2)
            declare_failed(web, "lb-2")
            texts, seconds = await notes(web)
            assert texts == ("at lb, a disk is full",)
            assert seconds < 2
        assert queries == []


async def test_note_tells_a_hung_application_from_a_blocked_port(autojump_clock):
    with (
        socket.create_server((HOST, 8001)),
        socket.create_server((HOST, 8002)),
        socket.socket() as client,
    ):
        client.connect((HOST, 8002))
        async with agent_at("web", HOST) as web, balancer(web, ports=[8002, 8001]):
            (blocked, hung), _ = await notes(web)
    assert blocked.startswith(f"lb cannot connect to {HOST}:8001, although a process listens")
    assert f"{HOST}:8002, because the application does not accept its connections (1 wait)" in hung


async def test_host_whose_interfaces_lack_its_address_does_not_judge_by_its_listeners(autojump_clock):
    async with agent_at("web", NAT) as web, balancer(web, ports=[8001], texts=["a disk is full"]):
        assert (await notes(web))[0] == ("at lb, a disk is full",)


async def test_note_of_the_host_is_not_repeated_for_a_load_balancer(autojump_clock):
    note = "the settings have changes that are not in effect (tags); run 'gossip reload'"
    extension = Extension(reload=lambda: replace(web.config, tags={"new": "tag"}))
    async with agent_at("web", HOST, extension=extension) as web, balancer(web, texts=[note]):
        assert (await notes(web))[0] == (note,)
