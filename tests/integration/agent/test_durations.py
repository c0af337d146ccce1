"""Each duration of the agent takes effect. A new duration needs a test here."""

import pytest
import trio

from gossip.agent.config.settings import AgentConfig
from gossip.drain.protocol import CUT, DRAIN, TAG
from gossip.serf.effects import JoinEnded
from gossip.settings.duration import Seconds
from tests.integration.agent.harness import join, running
from tests.support.waiting import eventually_async

HOST = "127.1.78.22"
OF_THE_CORE = {
    "broadcast_timeout": 11,
    "reconnect_interval": 13,
    "reconnect_timeout": 17,
    "tombstone_timeout": 19,
}
"""The unit tests of `gossip.serf` show what these durations do."""


def test_every_duration_has_a_test():
    defaults = AgentConfig()
    declared = {name for name in defaults.__struct_fields__ if isinstance(getattr(defaults, name), Seconds)}
    assert declared == {*OF_THE_CORE, "retry_interval", "leave_timeout", "event_handler_timeout"}


async def test_durations_of_the_protocol_reach_the_core():
    async with running("a", HOST, **OF_THE_CORE) as agent:
        assert {name: getattr(agent.driver.node.config, name) for name in OF_THE_CORE} == OF_THE_CORE


async def test_retry_interval_separates_the_attempts_to_join(autojump_clock):
    attempts = []

    def observe(effects, now):
        attempts.extend(now for effect in effects if isinstance(effect, JoinEnded) and effect.is_retry)

    async with running("a", HOST, retry_join=(f"{HOST}:1",), retry_interval=7, observers=[observe]):
        await trio.sleep(17)
    assert [at - attempts[0] for at in attempts] == pytest.approx([0, 7, 14], abs=0.5)


async def test_leave_timeout_ends_a_drain_that_never_finishes(autojump_clock):
    def respond_busy(query):
        if query.name == DRAIN:
            balancer.queries.respond(query, CUT + b" 1")

    async with (
        running("web", HOST, leave_timeout=13) as web,
        running("lb", HOST, tags={"role": "lb", TAG: "1"}) as balancer,
    ):
        balancer.queries.respondents.append(respond_busy)
        await join(web, balancer)
        start = trio.current_time()
        await web.leave()
        assert trio.current_time() - start == pytest.approx(13, abs=1)


async def test_event_handler_timeout_stops_a_handler(caplog):
    def stopped():
        return [record for record in caplog.records if record.msg == "event script timed out: stopped"]

    async with running("a", HOST, event_handlers=("user=exec sleep 600",), event_handler_timeout=1) as agent:
        agent.driver.apply(lambda node, now: node.user_event("deploy", b"", coalesce=False, now=now))
        await eventually_async(stopped)
    assert [record.after for record in stopped()] == [1]
