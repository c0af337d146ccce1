"""Each invariant checker detects its violation. The tests corrupt a node's state and expect an error."""

import pytest
from msgspec.structs import replace

from gossip.serf.config import SerfConfig
from gossip.serf.effects import MemberSuspected, MemberUpdated, UserEventReceived
from gossip.serf.members import MemberStatus
from gossip.sim.cluster import Cluster
from gossip.sim.host import PauseMode
from gossip.sim.invariants.checkers import PacketRateChecker, all_checkers
from gossip.sim.scenario import Scenario
from gossip.swim.config import SwimConfig
from gossip.swim.member import Member
from gossip.swim.suspicion import Suspicion
from gossip.wire.address import pack_address
from gossip.wire.messages import MemberState
from gossip.wire.serf_messages import UserEvent
from tests.unit.sim.harness import breaks


def checked_cluster(n=3):
    cluster = Cluster(1, Scenario(profile="local").config())
    cluster.observers.extend(all_checkers(cluster))
    hosts = [cluster.add(f"n{number}") for number in range(n)]
    for host in hosts:
        cluster.boot(host)
    cluster.make_converged(hosts)
    cluster.run(2.0)
    return cluster


def emit(cluster, name, *effects):
    for observer in cluster.observers:
        observer.told(cluster.hosts[name], effects, cluster.now)


def row(cluster, observer, name):
    return cluster.hosts[observer].node.swim.table.by_name[name]


def tick(cluster):
    for observer in cluster.observers:
        observer.ticked(cluster.now)


def update(cluster, observer, name):
    emit(cluster, observer, MemberUpdated(cluster.hosts[observer].node.member(name)))


def test_healthy_cluster_violates_no_invariant():
    cluster = checked_cluster()
    cluster.crash(cluster.hosts["n1"])
    cluster.run(40.0)
    cluster.restart(cluster.hosts["n1"])
    cluster.run(60.0)


def test_detects_incarnation_that_the_member_never_announced():
    cluster = checked_cluster()
    row(cluster, "n0", "n1").incarnation = 2
    with breaks("only a member itself raises its incarnation: n0 lists n1 at incarnation 2"):
        update(cluster, "n0", "n1")


def test_incarnations_announced_before_a_crash_are_accepted():
    cluster = checked_cluster()
    cluster.hosts["n1"].node.swim.table.me.incarnation = 5
    cluster.crash(cluster.hosts["n1"])
    row(cluster, "n0", "n1").incarnation = 5
    update(cluster, "n0", "n1")


@pytest.mark.parametrize(
    ("before", "after"),
    [
        (("alive", 3), ("alive", 2)),
        (("suspect", 3), ("alive", 3)),
        (("dead", 3), ("alive", 3)),
        (("dead", 3), ("suspect", 3)),
        (("left", 3), ("dead", 3)),
    ],
)
def test_detects_state_regression(before, after):
    cluster = checked_cluster()
    cluster.hosts["n1"].node.swim.table.me.incarnation = 9
    member = row(cluster, "n0", "n1")
    for state, incarnation in (before, after):
        member.state, member.incarnation = MemberState[state.upper()], incarnation
        if (state, incarnation) == before:
            update(cluster, "n0", "n1")
    with breaks("a member's state never regresses within an incarnation: n0 listed n1"):
        update(cluster, "n0", "n1")


def test_detects_metadata_change_within_an_incarnation_unless_the_member_moved():
    cluster = moved_cluster(5.0)
    member = row(cluster, "n0", "n1")
    update(cluster, "n0", "n1")
    move_name(cluster, meta=b"elsewhere")
    member.set_alive(replace(member.alive, meta=b"other"))
    with breaks("metadata never changes within an incarnation: n0 listed n1"):
        update(cluster, "n0", "n1")


def test_deleted_row_may_start_over_only_if_the_member_was_dead():
    for state in (MemberState.DEAD, MemberState.ALIVE):
        cluster = checked_cluster()
        cluster.hosts["n1"].node.swim.table.me.incarnation = 9
        member = row(cluster, "n0", "n1")
        member.state, member.incarnation = state, 5
        update(cluster, "n0", "n1")
        cluster.hosts["n0"].node.swim.table.by_name["n1"] = Member(member.alive, 0.0)
        if state is MemberState.DEAD:
            update(cluster, "n0", "n1")
            continue
        with breaks("within an incarnation"):
            update(cluster, "n0", "n1")


def test_detects_decreasing_lamport_clock():
    cluster = checked_cluster()
    host = cluster.hosts["n0"]
    host.node.announce_join(host.local_time(cluster.now))
    cluster.run(3.0)
    host.node._roster.clock.time = 1
    with breaks("Lamport clocks never decrease: n0 has"):
        cluster.run(4.0)


def test_detects_decreasing_status_time():
    cluster = checked_cluster()
    member = cluster.hosts["n0"].node.member("n1")
    member.status_ltime = 5
    update(cluster, "n0", "n1")
    member.status_ltime = 4
    with breaks("the Lamport time of a status never decreases: n0 has 4 for n1 after 5"):
        update(cluster, "n0", "n1")


def test_detects_duplicate_event_delivery_except_after_a_restart():
    cluster = checked_cluster()
    event = UserEventReceived(UserEvent(3, "deploy", b"x"))
    emit(cluster, "n0", event)
    emit(cluster, "n0", UserEventReceived(UserEvent(4, "deploy", b"x")))
    emit(cluster, "n1", event)
    with breaks("a user event is delivered at most once: n0 received 'deploy' of time 3 twice"):
        emit(cluster, "n0", event)
    cluster.restart(cluster.hosts["n0"])
    emit(cluster, "n0", event)


def test_detects_table_above_its_limit():
    cluster = checked_cluster()
    swim = cluster.hosts["n0"].node.swim
    for number in range(swim.config.max_relays + 1):
        swim.detector.relays.add(number, None)
    with breaks("all sizes stay within their limits: n0 has 1025 relayed pings, at most 1024 allowed"):
        tick(cluster)


def test_detects_overdue_deadline_unless_the_agent_is_frozen():
    cluster = checked_cluster()
    host = cluster.hosts["n0"]
    cluster.stall(host, PauseMode.ALL)
    cluster.run(6.0)
    host.stall = PauseMode.NONE
    with breaks("no deadline is overdue: n0 should have been woken at"):
        cluster.run(8.0)


def test_detects_suspect_without_a_suspicion_timer():
    cluster = checked_cluster()
    row(cluster, "n0", "n1").state = MemberState.SUSPECT
    with breaks("every suspect has a suspicion timer, and no other member: n0 lists n1 as suspect"):
        tick(cluster)


def suspected_cluster():
    """Return a cluster in which n0 suspects n1, as reported by n2 and confirmed once."""
    cluster = checked_cluster()
    node = cluster.hosts["n0"].node
    suspicion = Suspicion("n2", 2, 3.0, 18.0, 0.0)
    node.swim.view.suspicions["n1"] = suspicion
    row(cluster, "n0", "n1").state = MemberState.SUSPECT
    suspicion.confirm("n0")
    tick(cluster)
    return cluster, suspicion


def test_detects_confirmation_that_is_counted_twice():
    cluster, suspicion = suspected_cluster()
    suspicion.confirmers.append("n2")
    with breaks("each confirmation counts once: n0 counts"):
        tick(cluster)


def test_detects_too_many_confirmations():
    cluster, suspicion = suspected_cluster()
    suspicion.confirmers.extend(("n3", "n4"))
    with breaks("each confirmation counts once: n0 counts .* with room for 2"):
        tick(cluster)


def test_detects_confirmed_suspicion_above_the_minimum_timeout():
    cluster, suspicion = suspected_cluster()
    suspicion.confirm("n3")
    tick(cluster)
    suspicion.deadline += 0.1
    with breaks("a fully confirmed suspicion has the minimum timeout: n0 gives n1 3.1 s, not 3 s"):
        tick(cluster)


@pytest.mark.parametrize("limit", [4, 6])
def test_detects_wrong_retransmit_limit(limit):
    cluster = checked_cluster()
    cluster.hosts["n0"].node.swim._piggyback.limit = limit
    with breaks(f"the retransmit limit matches the cluster size: n0 sends each broadcast {limit} times"):
        tick(cluster)


def test_detects_disagreement_between_swim_and_serf_tables():
    cluster = checked_cluster()
    cluster.hosts["n0"].node.member("n1").status = MemberStatus.FAILED
    with breaks("SWIM and Serf agree on which members are gone: n0 lists n1 as alive and failed"):
        tick(cluster)


def test_detects_broadcast_storm():
    cluster = checked_cluster()
    cluster.hosts["n0"].packets_sent += 1000
    with breaks("no broadcast storms: n0 sent 10.. packets in a second"):
        tick(cluster)


@pytest.mark.parametrize(
    ("swim", "role", "allowed"),
    [
        (SwimConfig.lan(), "web", 58),
        (SwimConfig.lan(), "lb", 58 + 18),
        (SwimConfig.wan(), "lb", 52 + 10),
        (replace(SwimConfig.lan(), catch_up=False), "lb", 58),
    ],
)
def test_only_a_load_balancer_may_send_extra_packets_to_catch_up(swim, role, allowed):
    cluster = Cluster(1, SerfConfig(swim=swim))
    cluster.boot(host := cluster.add("n0", tags={"role": role}))
    host.packets_sent = 1000
    with breaks(f"1000 packets in a second, {allowed} allowed"):
        PacketRateChecker(cluster).ticked(1.0)


def test_suspicion_event_also_triggers_the_incarnation_check():
    cluster = checked_cluster()
    row(cluster, "n0", "n1").incarnation = 7
    with breaks("only a member itself"):
        emit(cluster, "n0", MemberSuspected(cluster.hosts["n0"].node.member("n1"), "n2"))


def moved_cluster(after: float = 0.0) -> Cluster:
    """Return a cluster in which n1 was restarted at a new address `after` seconds ago."""
    cluster = checked_cluster()
    for name in ("n1", "n2"):
        update(cluster, "n0", name)
    cluster.move(cluster.hosts["n1"])
    cluster.run(cluster.now + after)
    return cluster


def move_name(
    cluster: Cluster, *, to: str = "n1", state: MemberState = MemberState.ALIVE, meta: bytes = b""
) -> None:
    """Make n0 move n1 to the address of the host `to`. Before the move, n0 lists n1 in `state`."""
    member = row(cluster, "n0", "n1")
    if state is not MemberState.ALIVE:
        member.state = state
        update(cluster, "n0", "n1")
    port, addr = cluster.hosts[to].address.port, pack_address(cluster.hosts[to].address.host)
    swim = cluster.hosts["n0"].node.swim
    swim.table.unlist_address(member)
    member.set_alive(replace(member.alive, addr=addr, port=port, meta=meta or member.alive.meta))
    member.state = MemberState.ALIVE
    update(cluster, "n0", "n1")


@pytest.mark.parametrize(
    ("state", "timeouts"), [(MemberState.ALIVE, 3.0), (MemberState.DEAD, 1.5), (MemberState.LEFT, 1.5)]
)
def test_detects_move_before_pings_to_the_old_address_expire(state, timeouts):
    minimum = timeouts * checked_cluster().config.swim.probe_timeout
    move_name(moved_cluster(minimum), state=state)
    early = moved_cluster(minimum - 0.01)
    with breaks(
        "a name moves only after pings to its old address expire: n0 moved n1 from .* at the earliest after"
    ):
        move_name(early, state=state)


def test_detects_move_to_an_address_without_an_agent_of_that_name():
    with breaks("a name moves only to an agent with that name: n0 moved n1"):
        move_name(moved_cluster(), to="n2")


def test_detects_move_back_to_an_older_agent():
    cluster = checked_cluster()
    member = row(cluster, "n0", "n1")
    first = member.alive
    update(cluster, "n0", "n1")
    cluster.join(cluster.move(cluster.hosts["n1"]), ["n0"])
    cluster.run(10.0)
    assert row(cluster, "n0", "n1").alive.addr != first.addr
    update(cluster, "n0", "n1")
    member.set_alive(first)
    with breaks("a name moves only to a newer agent: n0 moved n1"):
        update(cluster, "n0", "n1")


def test_clock_jump_may_speed_up_an_address_change():
    cluster = moved_cluster()
    cluster.jump(cluster.hosts["n0"], 5.0)
    move_name(cluster)


def test_member_may_return_to_its_previous_address():
    cluster = checked_cluster()
    first = cluster.hosts["n1"].address
    for address in (None, first):
        cluster.join(cluster.move(cluster.hosts["n1"], address=address), ["n0"])
        cluster.run(cluster.now + 20.0)
    assert row(cluster, "n0", "n1").address == first
