"""Frequent work does not read the members that departed long ago."""

import json
from contextlib import closing

import trio

from gossip.deploy_host.real_host import RealHost, run_blocking
from gossip.serf.roster import NOTABLE_DEPARTURES
from gossip.serf.tags import encode_tags
from gossip.wire.address import Address
from gossip.wire.codec import encode
from gossip.wire.messages import Dead
from lb.peer_group import peer_balancers
from tests.integration.agent.churn_harness import add_departures, count_reads
from tests.integration.agent.harness import running
from tests.integration.agent.http.web import ask
from tests.support.http_client import urlopen
from tests.support.isolation import free_block
from tests.support.waiting import TIMEOUT
from tests.unit.swim.harness import alive


async def first_event(agent, path):
    def read():
        with urlopen(f"http://{agent.dashboard.address}{path}", timeout=TIMEOUT) as stream:
            return next(json.loads(line[5:]) for line in stream if line.startswith(b"data:"))

    return await trio.to_thread.run_sync(read)


def poll_like_a_deploy(agent):
    host = RealHost((agent.rpc_address, ""), "hold", print, None)
    view = run_blocking(host.view())
    with closing(host._client), closing(host._subscription):
        assert "old-lb" in {member.name for member in view.others}
        assert run_blocking(host.recently_gone(3600)) == {"old-lb"}
        assert not run_blocking(host.recently_gone(-1))


async def test_polls_and_changes_read_only_notable_members_and_none_is_forgotten(monkeypatch):
    block = free_block()
    nowhere = Address(f"{block}.99", 2000)
    async with running("a", f"{block}.1", http=f"{block}.1:0") as agent:
        balancer = alive(
            "old-lb", addr=agent.members()[0].alive.addr, port=1, meta=encode_tags({"lb_drain": "4"})
        )
        parts = [encode(balancer), encode(Dead(1, "old-lb", "old-lb"))]
        agent.driver.apply(lambda node, now: node.receive_packet(parts, nowhere, now))
        agent.driver.apply(lambda node, now: add_departures(node, now, nowhere))
        read = count_reads(monkeypatch)

        agent.driver.apply(lambda node, now: node.set_tags({"role": "lb"}, now))
        await trio.to_thread.run_sync(poll_like_a_deploy, agent)
        live = await first_event(agent, "/v1/events/brief")
        await ask(agent, "/metrics")
        assert not agent.network.summary()
        assert not peer_balancers(agent)

        assert len(read) < 2 * NOTABLE_DEPARTURES  # the agent also tries to reconnect to a few
        assert live["departed"] == {"left": 351, "failed": 350, "recently_failed": 1}
        await ask(agent, "/v1/members")
        assert len(read) == 702
        assert len((await first_event(agent, "/v1/events"))["members"]) == 702
