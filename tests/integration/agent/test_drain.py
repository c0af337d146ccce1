"""A leaving agent waits for the load balancers to drain it, within its time budget."""

import logging
from functools import partial

import pytest
import trio
from msgspec.structs import replace

from gossip.agent.agent import Extension
from gossip.agent.config.settings import LEAVE_TIMEOUT
from gossip.drain.leave import RESTART_TIME
from gossip.drain.protocol import COVERED, CUT, DRAIN, DRAINED, SCRIPT_TIME, TAG
from gossip.serf.members import MemberStatus
from gossip.serf.queries import QueryRequest
from gossip.swim.config import SwimConfig
from tests.integration.agent.harness import eventually, join, running, statuses

pytestmark = pytest.mark.trio

TAGGED = {"role": "lb", TAG: "1"}


def respond_with(balancer, *answers):
    """Make `balancer` send these responses to successive queries. None means no response."""
    waiting = list(answers)
    heard = []

    def respond(query):
        if query.name == DRAIN:
            heard.append(trio.current_time())
            if waiting and (payload := waiting.pop(0)) is not None:
                balancer.queries.respond(query, payload)

    balancer.queries.respondents.append(respond)
    return heard


async def leave(agent, *others):
    """Make `agent` join `others` and leave, and return the seconds that it took."""
    await join(agent, *others)
    await eventually(lambda: len(agent.members()) == 1 + len(others), "all members")
    start = trio.current_time()
    await agent.leave()
    return trio.current_time() - start


def logged(caplog):
    return {
        r.getMessage(): r for r in caplog.records if r.name == "gossip.agent" and r.levelno >= logging.INFO
    }


async def test_load_balancer_gets_changes_and_queries_without_gossip(monkeypatch):
    without_ticks = replace(SwimConfig.local(), gossip_interval=3600.0, probe_interval=3600.0)
    monkeypatch.setattr(SwimConfig, "local", lambda: without_ticks)
    monkeypatch.setattr("gossip.swim.fast_gossip.QUIET_PERIOD", 3600.0)  # no rounds either
    async with running("lb", "127.1.40.91", tags=TAGGED) as balancer, running("db", "127.1.40.92") as seed:
        heard = respond_with(balancer)
        await join(seed, balancer)
        async with running("web", "127.1.40.93") as web:
            await join(web, seed)
            await eventually(lambda: "web" in statuses(balancer), "the join")
            web.set_tags({"svc.web": "80"})
            await eventually(lambda: balancer.driver.node.member("web").tags, "the new tags")
            web.queries.ask(QueryRequest(name=DRAIN, nodes=("lb",)), lambda _: None)
            await eventually(lambda: heard, "the query")


async def test_no_query_is_sent_without_load_balancers(caplog):
    async with running("web", "127.1.40.1") as web, running("db", "127.1.40.2", tags={"role": "db"}) as db:
        heard = respond_with(db)
        await leave(web, db)
    assert not heard
    assert "drained by the load balancers" not in logged(caplog)


async def test_leave_broadcast_waits_for_all_load_balancers(caplog):
    async with (
        running("web", "127.1.40.3") as web,
        running("lb-1", "127.1.40.4", tags=TAGGED) as first,
        running("lb-2", "127.1.40.5", tags=TAGGED) as second,
    ):
        respond_with(first, *[DRAINED] * 10)
        slow = []
        second.queries.respondents.append(slow.append)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(partial(leave, web, first, second))
            await eventually(lambda: slow, "the question")
            await trio.sleep(0.2)
            assert second.driver.node.member("web").status is MemberStatus.LEAVING
            second.queries.respond(slow[0], DRAINED)
        await eventually(lambda: second.driver.node.member("web").status is MemberStatus.LEFT, "the leave")
    assert logged(caplog)["drained by the load balancers"].balancers == 2


async def test_load_balancer_that_needs_the_server_again_is_waited_for(autojump_clock, caplog):
    async with (
        running("web", "127.1.40.96") as web,
        running("lb-1", "127.1.40.97", tags=TAGGED) as first,
        running("lb-2", "127.1.40.98", tags=TAGGED) as second,
    ):
        respond_with(first, DRAINED, *[CUT + b" 1"] * 20)
        respond_with(second, None, None, None, DRAINED)
        await leave(web, first, second)
    assert logged(caplog)["leaving while load balancers use this server"].busy == "lb-1"


async def test_lost_query_is_retried(caplog):
    async with running("web", "127.1.40.6") as web, running("lb", "127.1.40.7", tags=TAGGED) as lb:
        heard = respond_with(lb, None, DRAINED)
        await leave(web, lb)
    assert len(heard) >= 2
    assert "drained by the load balancers" in logged(caplog)


async def test_unresponsive_load_balancer_delays_the_leave_only_until_the_deadline(autojump_clock, caplog):
    async with running("web", "127.1.40.8") as web, running("lb", "127.1.40.9", tags=TAGGED) as lb:
        heard = respond_with(lb)
        assert await leave(web, lb) == pytest.approx(LEAVE_TIMEOUT)
        assert len(heard) == 6
        await eventually(lambda: lb.driver.node.member("web").status is MemberStatus.LEFT, "the leave")
    assert logged(caplog)["leaving while load balancers use this server"].silent == "lb"


async def test_unfinished_requests_get_the_whole_timeout_and_are_reported(autojump_clock, caplog):
    async with running("web", "127.1.40.10") as web, running("lb", "127.1.40.11", tags=TAGGED) as lb:
        respond_with(lb, *[CUT + b" 3"] * 10)
        assert await leave(web, lb) == pytest.approx(LEAVE_TIMEOUT)
    warning = logged(caplog)["leaving while load balancers use this server"]
    assert warning.busy == "lb"
    assert warning.remedy.startswith("raise leave_timeout")
    assert "stop_grace_period" in warning.remedy


async def test_longer_leave_timeout_waits_for_requests_beyond_the_default(autojump_clock, caplog):
    async with (
        running("web", "127.1.40.94", leave_timeout=60) as web,
        running("lb", "127.1.40.95", tags=TAGGED) as lb,
    ):
        respond_with(lb, *[CUT + b" 1"] * 12, DRAINED)
        assert 2 * LEAVE_TIMEOUT < await leave(web, lb) < 60
    assert "drained by the load balancers" in logged(caplog)


@pytest.mark.parametrize(
    ("responses", "seconds"),
    [
        pytest.param([CUT + b" 1" + COVERED] * 20, 25, id="other servers serve"),
        pytest.param([CUT + b" 1"] * 20, LEAVE_TIMEOUT, id="only server"),
        pytest.param([], LEAVE_TIMEOUT, id="no response"),
        pytest.param([*[CUT + b" 1" + COVERED] * 8, DRAINED], 12, id="the request ends"),
    ],
)
async def test_the_longer_timeout_needs_other_servers(autojump_clock, responses, seconds):
    async with (
        running("web", "127.1.40.96", extension=Extension(longer_leave_timeout=25)) as web,
        running("lb", "127.1.40.97", tags=TAGGED) as lb,
    ):
        respond_with(lb, *responses)
        assert seconds - 0.01 <= await leave(web, lb) < seconds + 2


async def test_a_load_balancer_that_leaves_as_well_is_not_waited_for(caplog):
    async with running("web", "127.1.40.12") as web, running("lb", "127.1.40.13", tags=TAGGED) as lb:
        respond_with(lb)
        async with trio.open_nursery() as nursery:
            await join(web, lb)
            await eventually(lambda: len(web.members()) == len(lb.members()) == 2, "both")
            nursery.start_soon(web.leave)
            nursery.start_soon(lb.leave)
    assert "leaving while load balancers use this server" not in logged(caplog)


async def test_a_load_balancer_that_is_still_leaving_is_waited_for(autojump_clock, caplog):
    """Its HAProxy keeps running if the load balancer only restarts."""
    async with (
        running("web", "127.1.40.24") as web,
        running("lb", "127.1.40.25", tags=TAGGED) as lb,
        running("lb-2", "127.1.40.26", tags=TAGGED) as other,
        trio.open_nursery() as nursery,
    ):

        def respond_to_web(balancer, query):
            if query.source_node == "web":  # so the leave of lb lasts until its deadline
                balancer.queries.respond(query, DRAINED)

        for balancer in (lb, other):
            balancer.queries.respondents.append(partial(respond_to_web, balancer))
        await join(web, lb, other)
        await eventually(lambda: len(lb.members()) == 3, "all members")
        nursery.start_soon(lb.leave)
        await eventually(lambda: statuses(web)["lb"] == "leaving", "the start of the load balancer's leave")
        await web.leave()
    assert logged(caplog)["drained by the load balancers"].balancers == 2


async def test_leave_waits_for_serf_event_handlers(autojump_clock):
    async with running("web", "127.1.40.14") as web, running("lb", "127.1.40.15", tags={"role": "lb"}) as lb:
        left = []
        lb.driver.observers.append(
            lambda effects, now: left.extend(now for e in effects if type(e).__name__ == "MemberLeft")
        )
        await leave(web, lb)
        assert SCRIPT_TIME - 0.5 < trio.current_time() - left[0] <= SCRIPT_TIME


async def test_leave_waits_for_serf_event_handlers_despite_an_unresponsive_load_balancer(autojump_clock):
    async with (
        running("web", "127.1.40.16") as web,
        running("old", "127.1.40.17", tags={"role": "lb"}) as old,
        running("lb", "127.1.40.18", tags=TAGGED) as lb,
    ):
        respond_with(lb)
        assert await leave(web, old, lb) == pytest.approx(LEAVE_TIMEOUT)


async def test_restarting_load_balancer_is_queried_when_it_returns():
    """Its HAProxy keeps using the existing servers during the restart."""
    async with running("web", "127.1.40.20") as web:
        async with running("lb", "127.1.40.21", tags=TAGGED) as lb:
            await join(web, lb)
            await lb.leave()
        await eventually(lambda: statuses(web)["lb"] == "left", "the balancer's leave")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(web.leave)
            async with running("lb", "127.1.40.21", tags=TAGGED) as lb:
                heard = respond_with(lb, DRAINED)
                await join(lb, web)
                assert statuses(lb)["web"] == "leaving"
                await eventually(lambda: statuses(lb)["web"] == "left", "the leave")
                assert heard


async def test_a_load_balancer_that_does_not_return_costs_five_seconds_at_most(autojump_clock):
    async with running("web", "127.1.40.22") as web, running("lb", "127.1.40.23", tags=TAGGED) as lb:
        await join(web, lb)
        await lb.leave()
        await eventually(lambda: statuses(web)["lb"] == "left", "the balancer's leave")
        start = trio.current_time()
        await web.leave()
        assert trio.current_time() - start <= RESTART_TIME
