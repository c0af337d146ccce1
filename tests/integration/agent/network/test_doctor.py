"""``gossip doctor`` and the status name real network faults. The agents run on virtual time."""

from contextlib import asynccontextmanager

import pytest
import trio

from gossip.agent.config import image_defaults
from gossip.agent.diagnosis.doctor import LATE_REPLY_WAIT, ROUNDS
from gossip.agent.node.seed_checks import SILENT_AFTER
from gossip.agent.node.symptoms import RECENT, WINDOW
from gossip.drain.protocol import TAG
from tests.integration.agent.harness import declare_failed, join, statuses
from tests.integration.agent.keys_harness import NEW, OLD
from tests.integration.agent.network.private_network import PORT, agent_at, logged
from tests.unit.wire.scanner_probes import PROBES as SCANNER_PROBES

pytestmark = [pytest.mark.needs("netns", "iptables"), pytest.mark.usefixtures("dns")]

A, B, C = "10.0.1.2", "10.0.1.3", "10.0.1.4"
PROBES = 8.0
"""Seconds in which an agent probes its only peer at least three times."""


@asynccontextmanager
async def pair(**settings):
    async with agent_at("a", A, **settings) as a, agent_at("b", B) as b:
        await join(a, b)
        yield a, b


def causes(findings):
    return [(finding.check, finding.peer, finding.direction) for finding in findings]


def status_text(agent):
    return [finding.seen for finding in agent.network.summary()]


async def test_healthy_cluster_is_examined_without_waiting(autojump_clock):
    async with pair() as (a, _), agent_at("c", C) as c:
        await join(c, a)
        await c.leave()
        began = trio.current_time()
        diagnosis = await a.doctor.examine()
        assert trio.current_time() - began < 1.0
        assert (diagnosis.observer, diagnosis.examined, diagnosis.peers) == ("a", 1, 1)
        assert diagnosis.findings == diagnosis.notices == ()


@pytest.mark.parametrize(
    ("rule", "check", "direction", "evidence"),
    [
        (f"-p tcp -d {B}", "tcp", "a -> b", f"TCP: 0 of 3 pings answered at {B}:{PORT}; UDP: 3 of 3"),
        ("-p udp -m length --length 1000:65535", "mtu", "a -> b", "3 of 3 small pings answered, but 0 of 3"),
        (f"-p udp -d {B}", "udp", "a -> b", "TCP: 3 of 3; the last datagram from its address came "),
        (f"-p udp -d {A}", "udp", "b -> a", "TCP: 3 of 3; the last datagram from its address came 7."),
    ],
)
async def test_blocked_path_is_named(autojump_clock, network, rule, check, direction, evidence):
    async with pair() as (a, _):
        await trio.sleep(3.0)
        assert (await a.doctor.examine()).findings == ()
        await trio.sleep(0.01)
        network.drop(rule)
        began = trio.current_time()
        (finding,) = (await a.doctor.examine()).findings
        assert trio.current_time() - began == pytest.approx(ROUNDS * 1.0 + LATE_REPLY_WAIT)
    assert causes([finding]) == [(check, "b", direction)]
    assert evidence in finding.seen


async def test_ack_of_a_relayed_query_shows_the_blocked_direction(autojump_clock, network):
    async with pair() as (a, b), agent_at("c", C) as c:
        await join(c, a, b)
        network.drop(f"-p udp -s {A} -d {B}")
        await trio.sleep(2.0)
        (finding,) = (await a.doctor.examine()).findings
    assert causes([finding]) == [("udp", "b", "a -> b")]
    assert finding.seen.endswith("it acknowledged a query over UDP")


async def test_packets_that_are_lost_for_one_round_cause_no_finding(autojump_clock, network):
    async def heal_soon():
        await trio.sleep(0.5)
        network.heal()

    async with pair() as (a, _), trio.open_nursery() as nursery:
        network.drop(f"-d {B}")
        nursery.start_soon(heal_soon)
        assert (await a.doctor.examine()).findings == ()


async def test_crashed_peer_is_unreachable_but_a_hung_peer_is_slow(autojump_clock):
    async with agent_at("a", A) as a:
        async with agent_at("b", B) as b:
            await join(a, b)
            assert (await a.doctor.examine()).findings == ()
        await trio.sleep(1.0)
        (finding,) = (await a.doctor.examine()).findings
        assert causes([finding]) == [("unreachable", "b", "a <-> b")]
        assert status_text(a) == []
        with trio.socket.socket() as hung:
            hung.setsockopt(trio.socket.SOL_SOCKET, trio.socket.SO_REUSEADDR, 1)
            await hung.bind((B, PORT))
            hung.listen()
            assert causes((await a.doctor.examine()).findings) == [("slow", "b", "")]


async def test_peer_that_advertises_loopback_is_named(autojump_clock):
    async with agent_at("a", A) as a, agent_at("b", B, advertise="127.0.0.2") as b:
        await join(b, a)
        findings = (await a.doctor.examine()).findings
    assert ("address", "b", "") in causes(findings)
    assert "127.0.0.2" in findings[0].seen


async def test_status_shows_blocked_udp_only_while_it_lasts(autojump_clock, network, caplog):
    async with pair() as (a, _):
        await trio.sleep(2.0)
        network.drop("-p udp")
        await trio.sleep(2.0)
        assert status_text(a) == []
        await trio.sleep(PROBES)
        assert status_text(a) == ["b responds to a only over TCP: a stale NAT entry or a firewall drops UDP"]
        network.heal()
        await trio.sleep(PROBES)
        assert status_text(a) == []
    warnings = logged(caplog, "member responds over TCP but not over UDP", "member", "addr")
    assert sorted(warnings) == [("a", f"{A}:{PORT}"), ("b", f"{B}:{PORT}")]


async def test_status_prefers_a_load_balancer_and_omits_members_that_are_gone(autojump_clock, network):
    network.drop("-p udp")
    async with agent_at("a", A) as a:
        async with agent_at("b", B) as b, agent_at("lb", C, tags={TAG: "1"}) as lb:
            await join(b, a)
            await join(lb, a, b)
            await trio.sleep(3 * PROBES)
            assert [finding.peer for finding in a.network.summary()] == ["lb"]
        declare_failed(a, "lb")
        assert [finding.peer for finding in a.network.summary()] == ["b"]
        await trio.sleep(RECENT + 1)
        assert status_text(a) == []


async def test_agent_that_no_peer_can_reach_is_named(autojump_clock, network):
    network.drop(f"-d {A}")
    async with pair() as (a, _):
        await trio.sleep(PROBES)
        assert causes(a.network.summary()) == [("address", "b", "peers -> a")]
        assert causes((await a.doctor.examine()).findings) == [("address", "b", "peers -> a")]


@pytest.mark.parametrize(
    ("bind", "advertise", "expected"),
    [
        ("", "10.0.2.1", "a is in two networks: it reaches b from 10.0.1.1"),
        ("", "10.0.1.1", "b responds to a only over TCP"),
        ("", "10.0.2.9", "b responds to a only over TCP"),  # the address of a NAT router
        ("10.0.2.1", "10.0.2.1", "b responds to a only over TCP"),
    ],
)
async def test_agent_in_two_networks_is_named(autojump_clock, network, bind, advertise, expected):
    network.drop("-p udp --dport 7000")
    async with agent_at("a", bind, 7000, advertise=advertise) as a, agent_at("b", B) as b:
        await b.join(f"{advertise}:7000")
        await trio.sleep(PROBES)
        (text,) = status_text(a)
    assert text.startswith(expected)


async def test_stale_nat_entry_is_named(autojump_clock, network):
    network.iptables(f"-t nat -A OUTPUT -p tcp -d {B} --dport {PORT} -j DNAT --to-destination {B}:7000")
    async with agent_at("a", A) as a, agent_at("b", B, 7000, advertise=f"{B}:{PORT}") as b:
        await join(b, a)
        await trio.sleep(PROBES)
        (finding,) = a.network.summary()
    assert causes([finding]) == [("nat", "b", "")]
    assert finding.seen.endswith(f"it advertises {B}:{PORT}, but sends from port 7000")


async def test_peer_that_sends_from_another_address_is_named_until_it_stops(autojump_clock):
    async with agent_at("a", A) as a:
        async with agent_at("b", B, advertise=C) as b:
            await join(b, a)
            assert status_text(a) == []
            await trio.sleep(PROBES)
            (text,) = status_text(a)
            assert f"a cannot reach its advertised address {C}:{PORT}: it sends from {B}," in text
        await trio.sleep(RECENT + 1)
        assert status_text(a) == []


async def test_peer_that_keeps_returning_but_never_acks_is_in_a_separate_network(autojump_clock, network):
    network.drop(f"-p udp -s {A} -d {B}")
    network.drop(f"-p udp -s {B} -d {A}")
    async with agent_at("a", A) as a:
        for _ in range(3):
            assert status_text(a) == []
            async with agent_at("b", B) as b:
                await join(b, a)
                await join(b, a)  # this one carries the refutation
            await trio.sleep(PROBES)
            declare_failed(a, "b")
        (text,) = status_text(a)
        assert "they are in separate networks" in text
        await trio.sleep(RECENT)
        assert status_text(a) == []


async def test_flapping_member_is_a_notice_until_it_leaves(autojump_clock, network):
    async with pair() as (a, b):
        for _ in range(3):
            await trio.sleep(3.0)
            assert status_text(a) == []
            network.drop(f"-d {B}")
            await trio.sleep(PROBES)
            network.heal()
            await join(b, a)
        await trio.sleep(3.0)
        diagnosis = await a.doctor.examine()
        assert diagnosis.findings == ()
        assert causes(diagnosis.notices) == causes(a.network.summary()) == [("flapping", "b", "")]
        await b.leave()
        await trio.sleep(1.0)
        assert status_text(a) == []


async def test_only_the_silent_address_of_a_seed_is_a_fault(autojump_clock, network, dns):
    closed, other_family = "10.0.1.5", "fd00::9"
    dns.hosts["seeds"] = [A, B, C, closed, other_family]
    network.drop(f"-d {C}")
    expected = [f"the seed seeds does not respond to a at {C}:{PORT}: a host is down or cut off"]
    async with agent_at("b", B), agent_at("a", A, retry_join=("seeds",), profile="lan") as a:
        assert status_text(a) == []
        assert [finding.seen for finding in (await a.doctor.examine()).findings] == expected
        await trio.sleep(4 * SILENT_AFTER)
        assert status_text(a) == expected


async def test_address_of_a_member_that_has_just_left_may_stay_in_dns(autojump_clock, network, dns):
    dns.hosts["seeds"] = [B]
    async with agent_at("b", B) as b, agent_at("a", A, retry_join=("seeds",)) as a:
        await b.leave()
        await trio.sleep(1.0)
        assert statuses(a)["b"] == "left"
        network.drop(f"-d {B}")
        assert (await a.doctor.examine()).findings == ()
        await trio.sleep(RECENT)
        assert causes((await a.doctor.examine()).findings) == [("seed", "", "")]


@pytest.mark.parametrize("is_default", [False, True])
async def test_unresolved_seed_is_reported_while_the_agent_is_alone(autojump_clock, monkeypatch, is_default):
    monkeypatch.setattr(image_defaults, "IS_IN_IMAGE", is_default)
    seed = image_defaults.SEED
    async with agent_at("a", A, retry_join=(seed,)) as a, agent_at("b", B) as b:
        assert status_text(a) == []
        diagnosis = await a.doctor.examine()
        assert (len(diagnosis.findings), len(diagnosis.notices)) == ((0, 1) if is_default else (1, 0))
        await trio.sleep(SILENT_AFTER)
        assert status_text(a) == [f"a is alone, and its seed {seed} resolves to no address"]
        await join(b, a)
        assert status_text(a) == []


async def test_lone_agent_reports_each_silent_seed_in_order(autojump_clock, network):
    network.drop(f"-d {B}")
    async with agent_at("a", A, retry_join=("[fd00::9]", B)) as a:
        findings = (await a.doctor.examine()).findings
    assert [finding.seen.split()[2] for finding in findings] == [B, "[fd00::9]"]


async def test_member_that_has_left_is_no_network_fault(autojump_clock, network):
    network.drop("-p udp")
    async with pair() as (a, b):
        await trio.sleep(PROBES)
        assert len(status_text(a)) == 1
        await b.leave()
        await join(b, a)
        assert (statuses(a)["b"], status_text(a)) == ("left", [])


async def test_wrong_key_is_reported_on_both_sides_until_the_symptom_expires(autojump_clock):
    async with agent_at("a", A, encrypt_key=OLD) as a, agent_at("b", B, encrypt_key=NEW) as b:
        assert not (await b.driver.join([A])).contacted
        for agent in (a, b):
            assert [finding.check for finding in (await agent.doctor.examine()).findings] == ["key"]
        await trio.sleep(WINDOW + 1)
        assert (await a.doctor.examine()).findings == ()


@pytest.mark.parametrize(("ours", "theirs"), [(OLD, NEW), (OLD, ""), ("", NEW)])
async def test_status_shows_a_wrong_key_while_its_agent_keeps_trying(autojump_clock, ours, theirs):
    async with agent_at("a", A, encrypt_key=ours) as a:
        async with agent_at("b", B, encrypt_key=theirs, retry_join=(A,)):
            await trio.sleep(RECENT + 1)
            assert [finding.check for finding in a.network.summary()] == ["key"]
            assert a.network.note() == "a member has a problem; for the remedy, run 'gossip doctor'"
        await trio.sleep(RECENT + 1)
        assert (status_text(a), a.network.note()) == ([], "")


async def test_note_names_a_host_with_another_label_for_a_minute(autojump_clock):
    async with agent_at("a", A, label="blue") as a, agent_at("b", B, label="green") as b:
        assert not (await b.driver.join([A])).contacted
        await trio.sleep(59)
        assert a.network.note().endswith(" cannot join until its --label is the cluster's")
        await trio.sleep(2)
        assert a.network.note() == ""


@pytest.mark.parametrize("key", ["", OLD])
async def test_port_scan_and_health_check_leave_the_status_unchanged(autojump_clock, key):
    async with agent_at("a", A, encrypt_key=key) as a:
        for probe in SCANNER_PROBES:
            for kind in (trio.socket.SOCK_STREAM, trio.socket.SOCK_DGRAM):
                with trio.socket.socket(type=kind) as scanner:
                    await scanner.connect((A, PORT))
                    await scanner.send(probe)
                    await trio.sleep(0.1)
        assert (status_text(a), a.network.note()) == ([], "")
        assert [finding.check for finding in (await a.doctor.examine()).findings] == ["protocol"]


@pytest.mark.parametrize("is_renamed", [False, True])
async def test_status_shows_a_cloned_name_until_the_clone_is_renamed_or_gone(autojump_clock, is_renamed):
    async with pair() as (a, _):
        async with agent_at("b", C, disable_name_resolution=True) as clone:
            await clone.join(A)
            await trio.sleep(3.0)
        assert status_text(a) == [f"two agents use the name b: {B}:{PORT} and {C}:{PORT}"]
        if is_renamed:
            async with agent_at("c", C) as renamed:
                await renamed.join(A)
        else:
            await trio.sleep(RECENT + 1)
        assert status_text(a) == []
        assert "name" not in [finding.check for finding in (await a.doctor.examine()).findings]


async def test_agent_reports_its_last_join_error_until_it_has_joined(autojump_clock):
    async with agent_at("a", A, retry_join=(A, B)) as a:
        await trio.sleep(SILENT_AFTER + 1)
        (finding,) = (await a.doctor.examine()).findings
        assert finding.seen.endswith(f"seed {B}: dial tcp {B}:{PORT}: connect: connection refused")
        assert status_text(a) == [a.network.join_problem()] == [finding.seen]
        async with agent_at("b", B) as b:
            await join(b, a)
            assert (status_text(a), a.network.join_problem()) == ([], "")


async def test_agent_that_is_its_own_seed_has_no_join_error(autojump_clock):
    async with agent_at("a", "", retry_join=("127.0.0.1",)) as a:
        await trio.sleep(1.0)
        assert (await a.doctor.examine()).findings == ()
