"""An agent finds its seeds, and advertises the address at which they reach it. On virtual time."""

import pytest
import trio

from gossip.agent import startup
from gossip.agent.node.advertise import IPV4_HEAD_START
from gossip.agent.node.seed_checks import CHECK_INTERVAL
from gossip.agent.tasks.startup_join import REJOIN_WARN_AFTER
from gossip.serf.effects import UserEventReceived
from gossip.system.addresses import MISSED_CHECKS
from tests.integration.agent.harness import join, statuses
from tests.integration.agent.network.private_network import PORT, advertised, agent_at, logged

pytestmark = [pytest.mark.needs("netns", "iptables"), pytest.mark.usefixtures("dns")]

A, B, C = "10.0.1.2", "10.0.1.3", "10.0.1.4"
SECOND_NETWORK = "10.0.2.2"
ADOPTED = "advertising the address of the first join"
WON = "name conflict won: keeping the name"
STILL_ALONE = "cannot rejoin the cluster: still asking"


def collect_events(names):
    def observe(effects, _now):
        names.extend(effect.event.name for effect in effects if isinstance(effect, UserEventReceived))

    return observe


@pytest.mark.parametrize("is_outgoing", [True, False])
async def test_first_join_decides_the_address_and_later_joins_do_not(autojump_clock, caplog, is_outgoing):
    async with agent_at("a", "", 7000) as a, agent_at("b", SECOND_NETWORK) as b, agent_at("c", C) as c:
        assert advertised(a) == "10.0.1.1"
        await a.join("10.0.1.1:7000")  # a seed list often includes the agent itself
        await (join(a, b) if is_outgoing else b.join("10.0.2.1:7000"))
        await join(a, c)
        await c.join("10.0.1.1:7000")
        assert advertised(a) == advertised(b) == advertised(c) == "10.0.2.1"
    assert logged(caplog, ADOPTED, "addr", "previous") == [("10.0.2.1:7000", "10.0.1.1:7000")]


async def test_address_of_a_container_bridge_is_not_adopted(autojump_clock, network):
    network.ip("link set eth1 down\nlink set eth1 name docker0\nlink set docker0 up")
    async with agent_at("a", "", 7000), agent_at("b", SECOND_NETWORK) as b:
        await b.join("10.0.2.1:7000")
        assert advertised(b) == "10.0.1.1"


async def test_default_route_is_preferred_if_seeds_respond_in_both_networks(autojump_clock, caplog):
    async with agent_at("b", SECOND_NETWORK) as b, agent_at("c", C) as c:
        for port in range(7000, 7004):  # Trio runs the two joins in a random order
            async with agent_at(f"a{port}", "", port) as a:
                began = trio.current_time()
                await join(a, b, c)
                assert trio.current_time() - began < 0.25
                assert advertised(b, a.name) == advertised(c, a.name) == "10.0.1.1"
    assert logged(caplog, ADOPTED) == []


@pytest.mark.needs("ipv6")
@pytest.mark.parametrize("flag", ["start_join", "retry_join"])
async def test_ipv6_address_of_a_dual_stack_seed_waits_for_the_head_start(autojump_clock, network, dns, flag):
    network.add_ipv6("eth1", "fd00::1")
    dns.hosts["seeds"] = [B, "fd00::1"]
    async with agent_at("b", "[fd00::1]") as b:
        began = trio.current_time()
        async with agent_at("a", "", 7000, **{flag: (f"seeds:{PORT}",)}) as a:
            with trio.fail_after(IPV4_HEAD_START + CHECK_INTERVAL + 1):
                await a.wait_joined()
            assert trio.current_time() - began >= IPV4_HEAD_START
            assert advertised(b) == "fd00::1"


@pytest.mark.needs("ipv6")
async def test_machine_without_ipv4_advertises_the_address_of_its_default_route(autojump_clock, network):
    network.ip("address flush dev eth0\naddress flush dev eth1\nroute add unreachable ::/0 metric 1")
    network.add_ipv6("eth0", "fd00:1::1")
    network.add_ipv6("eth1", "fd00:2::1")
    for interface, expected in (("eth0", "fd00:1::1"), ("eth1", "fd00:2::1")):
        network.ip(f"route replace ::/0 dev {interface} metric 2000")
        async with agent_at("a", "[::]") as a:
            assert advertised(a) == expected


@pytest.mark.needs("ipv6")
async def test_agent_that_binds_ipv6_prefers_it_if_seeds_respond_in_both_families(autojump_clock, network):
    network.add_ipv6("eth1", "fd00::1")
    async with agent_at("b", B) as b, agent_at("c", "[fd00::1]") as c, agent_at("a", "[::]", 7000) as a:
        await a.join([f"{B}:{PORT}", f"[fd00::1]:{PORT}"])
        assert advertised(a) == advertised(b) == advertised(c) == "fd00::1"


async def test_agent_follows_a_new_address_of_its_interface(autojump_clock, network):
    async with agent_at("a", "", 7000) as a:
        await trio.sleep(2.0)
        network.ip("address add 10.0.3.1/32 dev eth0\naddress del 10.0.1.1/32 dev eth0")
        await trio.sleep(MISSED_CHECKS + 1)
        assert advertised(a) == "10.0.3.1"


async def test_groups_merge_when_the_seed_name_gains_an_address(autojump_clock, dns):
    dns.hosts["seeds"] = [A, B]
    events = []
    settings = {"retry_join": ("seeds",), "observers": [collect_events(events)]}
    async with agent_at("b", B) as b, agent_at("c", C) as c, agent_at("a", A, **settings) as a:
        c.send_event("while-apart")
        await trio.sleep(2 * CHECK_INTERVAL + 1)
        assert statuses(a).keys() == {"a", "b"}
        dns.hosts["seeds"].append(C)
        await trio.sleep(CHECK_INTERVAL + 1)
        assert statuses(a) == statuses(b) == statuses(c) == dict.fromkeys("abc", "alive")
        assert events == ["while-apart"]


async def test_agent_that_has_left_does_not_contact_new_seed_addresses(autojump_clock, dns):
    dns.hosts["seeds"] = [B]
    async with agent_at("b", B), agent_at("c", C) as c, agent_at("a", A, retry_join=("seeds",)) as a:
        await a.leave()
        dns.hosts["seeds"].append(C)
        await trio.sleep(2 * CHECK_INTERVAL)
        assert statuses(c) == {"c": "alive"}


async def test_periodic_check_does_not_repeat_a_lookup_that_is_still_running(autojump_clock, dns):
    dns.hosts["seeds"] = [B]
    async with agent_at("b", B), agent_at("a", A, retry_join=("seeds",)):
        dns.delays["seeds"] = 1.5 * CHECK_INTERVAL
        dns.lookups.clear()
        await trio.sleep(4 * CHECK_INTERVAL + 1)
        assert dns.lookups["seeds"] == 2


@pytest.mark.parametrize("replay", [False, True])
@pytest.mark.parametrize("flag", ["start_join", "retry_join"])
async def test_seed_is_contacted_while_another_lookup_hangs(autojump_clock, dns, flag, replay):
    async def start_a():
        settings = {flag: ("slow", B), "replay_on_join": replay, "observers": [collect_events(events)]}
        async with agent_at("a", A, **settings):
            await trio.sleep_forever()

    dns.delays["slow"] = 8.0
    events = []
    async with agent_at("b", B) as b, agent_at("c", C) as c, trio.open_nursery() as nursery:
        await join(c, b)
        b.send_event("earlier")
        await trio.sleep(3.0)  # until the event is no longer gossiped
        nursery.start_soon(start_a)
        await trio.sleep(1.0)
        assert statuses(b) == dict.fromkeys("abc", "alive")
        assert events == (["earlier"] if replay else [])
        nursery.cancel_scope.cancel()


async def test_newer_of_two_agents_with_one_name_stops(autojump_clock, caplog):
    async with agent_at("a", A) as older, agent_at("b", B) as b, agent_at("a", C) as newer:
        await join(older, b)
        await trio.sleep(2.0)
        await join(newer, b)
        await trio.sleep(10.0)
        assert (older.has_stopped, newer.has_stopped, newer.exit_code) == (False, True, 1)
        assert f"the member at {A}:{PORT} has the same name" in newer.stop_reason
    lost = "name conflict lost: stopping; give this agent a unique name"
    assert logged(caplog, lost, "address", "for_us") == [(f"{C}:{PORT}", "0")]


@pytest.mark.parametrize("has_voter", [False, True])
async def test_older_agent_wins_a_direct_name_conflict(autojump_clock, monkeypatch, caplog, has_voter):
    monkeypatch.setattr(startup, "time", lambda: 1.8e9 + trio.current_time())
    async with agent_at("a", A) as older, agent_at("b", B) as b:
        if has_voter:
            await join(b, older)
        await trio.sleep(5.0)
        async with agent_at("a", C) as newer:
            await join(newer, older)
            await trio.sleep(10.0)
            assert (older.has_stopped, newer.has_stopped) == (False, True)
    assert set(logged(caplog, WON, "address", "for_us")) == {(f"{A}:{PORT}", str(int(has_voter)))}


async def test_name_conflict_is_logged_once_and_diagnosed_by_a_third_member(autojump_clock, caplog):
    settings = {"disable_name_resolution": True}
    async with agent_at("a", A, **settings) as a, agent_at("b", B) as b, agent_at("a", C, **settings) as twin:
        await join(a, b)
        for _ in range(3):
            await join(twin, b)
            await trio.sleep(3.0)
        findings = (await b.doctor.examine()).findings
        assert not twin.has_stopped
    (conflict,) = [finding for finding in findings if finding.check == "name"]
    assert conflict.seen.startswith(f"two agents use the name {conflict.peer}: {A}:{PORT} and {C}:{PORT};")
    lines = logged(caplog, "two agents use the same name", "member", "addr", "other")
    assert set(lines) == {("a", f"{A}:{PORT}", f"{C}:{PORT}"), ("a", f"{C}:{PORT}", f"{A}:{PORT}")}
    assert len(lines) <= 3  # one for each agent
    assert logged(caplog, WON) == []


async def test_agent_warns_if_no_member_of_its_previous_run_responds(autojump_clock, tmp_path, caplog):
    snapshot = str(tmp_path / "snapshot")
    async with agent_at("b", B) as b:
        async with agent_at("a", A, snapshot_path=snapshot) as a:
            await join(a, b)
        await trio.sleep(1.0)
        async with agent_at("a", A, snapshot_path=snapshot):
            await trio.sleep(REJOIN_WARN_AFTER + 1)
        assert logged(caplog, STILL_ALONE) == []
    await trio.sleep(1.0)
    async with agent_at("a", A, snapshot_path=snapshot):
        await trio.sleep(REJOIN_WARN_AFTER - 1)
        assert logged(caplog, STILL_ALONE) == []
        await trio.sleep(2.0)
    assert logged(caplog, STILL_ALONE, "members") == [("1",)]
    assert logged(caplog, "rejoining the cluster of the last run", "members") == [("1",), ("1",)]
