"""An operator's drain reaches the other load balancers, and each of them saves it."""

from contextlib import asynccontextmanager

import pytest
import trio

from lb.controller import Controller, DecisionTrigger
from lb.embed import BalancerAdapter
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.process.validate import Validator
from lb.peers import drain_replication as replication
from lb.peers.drain_replication import DONE, QUERY, DrainReplication
from lb.peers.drain_store import DrainRecord, DrainStore, decode_records
from lb.policy.plan import PlanConfig
from lb.policy.server_set import SettleConfig
from tests.integration.agent.harness import eventually, join, running
from tests.support.isolation import free_block

pytestmark = pytest.mark.trio

RECORD = DrainRecord(b"web-1", True, 1)


def saved_drains(directory):
    """Return the store that a load balancer in `directory` has after a restart."""
    drains = DrainStore(ConfigFile(directory / "haproxy.cfg", Validator()))
    drains.load()
    return drains


@asynccontextmanager
async def two_agents():
    block, tags = free_block(), {"role": "lb"}
    async with (
        running("lb-1", f"{block}.1", tags=tags) as first,
        running("lb-2", f"{block}.2", tags=tags) as second,
    ):
        await join(first, second)
        await eventually(lambda: len(second.members()) == 2, "the join")
        yield first, second


@asynccontextmanager
async def replicating(agent, directory):
    """Replicate the drains of `agent`. No load balancer applies them, and no peer asks for their outcome."""
    directory.mkdir()
    controller = Controller(SettleConfig(), PlanConfig(), BalancerAdapter(None), DecisionTrigger())
    exchange = DrainReplication(agent, saved_drains(directory), controller, None)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(exchange.run)
        yield exchange
        nursery.cancel_scope.cancel()


async def test_a_drain_from_another_balancer_is_saved(tmp_path):
    async with (
        two_agents() as (first, second),
        replicating(first, tmp_path / "lb-1") as exchange,
        replicating(second, tmp_path / "lb-2"),
    ):
        await exchange.publish(RECORD)
        await eventually(lambda: saved_drains(tmp_path / "lb-2").records == (RECORD,), "the saved drain")


async def test_a_drain_is_sent_again_to_a_balancer_that_does_not_respond(tmp_path, monkeypatch):
    received = []
    async with two_agents() as (first, second):

        def respond_only_at_startup(query):
            if query.name == QUERY:
                received.append(records := decode_records(query.payload))
                if not records:
                    second.queries.respond(query, DONE)

        second.queries.respondents.append(respond_only_at_startup)
        async with replicating(first, tmp_path / "lb-1") as exchange:
            await eventually(lambda: received, "the request for the records at startup")
            monkeypatch.setattr(replication, "QUERY_TIMEOUT", 0.05)
            assert (await exchange.publish(RECORD)).silent == ["lb-2"]
            await eventually(lambda: received.count((RECORD,)) > 1, "the second message")
