"""The agent advertises a new address, or stops, when the machine loses the old one."""

import errno
from functools import partial
from random import Random
from types import SimpleNamespace

import pytest
import trio
import trio.testing

from gossip.agent.node.egress_filter import EgressFilter
from gossip.agent.node.own_address import OwnAddress
from gossip.agent.node.symptoms import Symptoms
from gossip.agent.tasks.address_watch import EXIT_MOVED, watch_address
from gossip.serf.config import SerfConfig
from gossip.serf.node import LocalMember, SerfNode
from gossip.system.addresses import MAX_CHECKS_WITHOUT_ADDRESS, MAX_LOST_ADDRESSES, WatchedAddress
from gossip.wire.address import Address, pack_mapped_address

HERE = [("lo", "127.0.0.1"), ("eth0", "10.0.0.1")]
GONE = [("lo", "127.0.0.1")]


class EndOfTestError(Exception):
    pass


class StoppableAgent:
    """The parts of an agent that `watch_address` uses."""

    def __init__(self, host="10.0.0.1", advertise="", bound="10.0.0.1"):
        self.moves = []
        me = LocalMember("a", pack_mapped_address(host), 7946)
        self.node = SerfNode(SerfConfig(), me, rng=Random(0), now=0.0)
        self.destinations = EgressFilter(Address(bound, 7946), Address(host, 7946))
        self.driver = SimpleNamespace(
            own_address=OwnAddress(self.node, self.apply, self.destinations, is_guessed=True),
            transport=SimpleNamespace(address=Address(bound, 7946)),
            node=self.node,
            symptoms=Symptoms(0.0),
            now=trio.current_time,
        )
        self.config = SimpleNamespace(advertise=advertise)
        self.exit_code = None

    def apply(self, command):
        command(self.node, 0.0)
        self.moves.append(self.node.members()[0].alive.addr)

    def abort(self, _reason, exit_code):
        self.exit_code = exit_code


def address_sequence(*answers):
    """Return each of `answers` once; then end the test."""
    rest = list(answers)

    def look():
        if not rest:
            raise EndOfTestError
        return rest.pop(0)

    return look


async def test_lost_address_stops_the_agent(autojump_clock):
    agent = StoppableAgent()
    await watch_address(agent, address_sequence(HERE, HERE, GONE, GONE, GONE))
    assert agent.exit_code == EXIT_MOVED
    assert trio.current_time() == pytest.approx(4.0)


async def test_present_address_is_checked_again_only_after_a_change(autojump_clock):
    agent = StoppableAgent()
    await watch_address(agent, address_sequence(HERE, HERE, GONE, GONE, GONE), partial(trio.sleep, 100))
    assert agent.exit_code == EXIT_MOVED
    assert trio.current_time() == pytest.approx(104.0)


async def test_descriptor_exhaustion_does_not_count_as_a_lost_address(autojump_clock):
    agent, looked = StoppableAgent(), []

    def look():
        looked.append(1)
        if 1 < len(looked) < 10:
            raise OSError(errno.EMFILE, "too many open files")
        if len(looked) == 10:
            raise EndOfTestError
        return HERE

    with pytest.raises(EndOfTestError):
        await watch_address(agent, look)
    assert agent.exit_code is None


async def test_briefly_missing_address_does_not_stop_the_agent(autojump_clock):
    agent = StoppableAgent()
    with pytest.raises(EndOfTestError):
        await watch_address(agent, address_sequence(HERE, GONE, GONE, HERE, GONE, GONE, HERE))
    assert agent.exit_code is None


@pytest.mark.parametrize(
    ("agent", "first"),
    [
        (StoppableAgent(advertise="203.0.113.1"), HERE),
        (StoppableAgent(host="127.0.0.11"), HERE),
        (StoppableAgent(host="203.0.113.1"), HERE),
    ],
)
async def test_address_that_need_not_be_local_is_not_watched(agent, first, autojump_clock):
    await watch_address(agent, address_sequence(first))
    assert agent.exit_code is None
    assert trio.current_time() == pytest.approx(0.0)


ELSEWHERE = [("lo", "127.0.0.1"), ("eth0", "10.0.0.9")]
NEW_INTERFACE = [("lo", "127.0.0.1"), ("eth1", "10.7.0.1")]
BRIDGE = [("docker0", "172.17.0.1")]
EVERYWHERE = "0.0.0.0"


@pytest.mark.parametrize(
    ("answers", "moves"),
    [
        ([HERE, ELSEWHERE, ELSEWHERE, ELSEWHERE], ["10.0.0.9"]),
        ([HERE, GONE, GONE, GONE, GONE, GONE, ELSEWHERE], ["10.0.0.9"]),
        ([HERE, GONE, GONE, GONE, GONE, GONE, NEW_INTERFACE], ["10.7.0.1"]),
        ([HERE, *[ELSEWHERE] * 3, *[HERE] * 3], ["10.0.0.9", "10.0.0.1"]),
        ([HERE, *[GONE] * 9, HERE, *[GONE] * 9], []),
        ([HERE + BRIDGE, *[GONE + BRIDGE] * 9, ELSEWHERE + BRIDGE], ["10.0.0.9"]),
        ([HERE, *[GONE + BRIDGE] * 9, HERE + BRIDGE], []),
        ([HERE, HERE + NEW_INTERFACE, *[NEW_INTERFACE] * 9, HERE + NEW_INTERFACE], []),
        ([HERE, *[NEW_INTERFACE] * 3, *[HERE + NEW_INTERFACE] * 3], ["10.7.0.1", "10.0.0.1"]),
        ([HERE + ELSEWHERE, *[ELSEWHERE] * 3, ELSEWHERE + HERE], ["10.0.0.9"]),
    ],
)
async def test_agent_bound_to_all_addresses_advertises_its_new_address(answers, moves, autojump_clock):
    agent = StoppableAgent(bound=EVERYWHERE)
    with pytest.raises(EndOfTestError):
        await watch_address(agent, address_sequence(*answers))
    assert agent.moves == [pack_mapped_address(host) for host in moves]
    assert agent.destinations.is_own(agent.driver.own_address.current)
    assert agent.exit_code is None


async def test_new_address_is_advertised_within_five_seconds(autojump_clock):
    agent = StoppableAgent(bound=EVERYWHERE)
    with pytest.raises(EndOfTestError):
        await watch_address(agent, address_sequence(HERE, ELSEWHERE, ELSEWHERE, ELSEWHERE))
    assert trio.current_time() <= 5.0


@pytest.mark.parametrize("bridge", [[], BRIDGE, [("eth0", "fd00::1")]])
async def test_an_agent_without_any_other_address_stops_after_ten_seconds(bridge, autojump_clock):
    agent = StoppableAgent(bound=EVERYWHERE)
    await watch_address(agent, address_sequence(HERE + bridge, *[GONE + bridge] * MAX_CHECKS_WITHOUT_ADDRESS))
    assert agent.exit_code == EXIT_MOVED
    assert agent.moves == []
    assert trio.current_time() == pytest.approx(10.0)


async def test_agent_started_with_only_loopback_advertises_the_first_new_address(autojump_clock):
    agent = StoppableAgent(host="127.0.0.1", bound=EVERYWHERE)
    with pytest.raises(EndOfTestError):
        await watch_address(agent, address_sequence(*[GONE] * 100, HERE))
    assert agent.moves == [pack_mapped_address("10.0.0.1")]
    assert agent.exit_code is None


async def test_leaving_agent_ignores_an_address_change(autojump_clock):
    agent = StoppableAgent(bound=EVERYWHERE)
    agent.node.finish_leave(0.0)
    with pytest.raises(EndOfTestError):
        await watch_address(agent, address_sequence(HERE, *[ELSEWHERE] * 5))
    assert agent.moves == []


async def test_address_that_a_join_has_chosen_is_watched(autojump_clock):
    agent = StoppableAgent(host="172.17.0.1", bound=EVERYWHERE)

    async def join():
        agent.driver.own_address.move("10.0.0.1")

    with pytest.raises(EndOfTestError):
        await watch_address(agent, address_sequence(*[HERE + BRIDGE] * 2, *[ELSEWHERE + BRIDGE] * 3), join)
    assert agent.driver.own_address.current.host == "10.0.0.9"


@pytest.mark.parametrize(("moves", "returns"), [(MAX_LOST_ADDRESSES, True), (MAX_LOST_ADDRESSES + 1, False)])
def test_only_the_latest_lost_addresses_are_remembered(moves, returns):
    watched = WatchedAddress("10.0.0.1", HERE, may_move=True)
    for number in range(moves):
        for _ in range(3):
            watched.check([("eth0", f"10.0.1.{number}")])
    watched.check(HERE)
    assert (watched.host == "10.0.0.1") is returns


@pytest.mark.parametrize("is_reached", [True, False])
def test_agent_stops_unless_a_peer_reaches_it_on_its_other_network(is_reached):
    watched = WatchedAddress("10.0.0.1", HERE + NEW_INTERFACE, may_move=True)
    for _ in range(2 * MAX_CHECKS_WITHOUT_ADDRESS):
        assert not watched.is_lost
        watched.check(NEW_INTERFACE, routed=["10.7.0.1"])
        if is_reached:
            watched.confirm(NEW_INTERFACE)
    assert watched.is_lost is not is_reached


def test_peer_that_may_have_used_the_returned_address_does_not_prevent_the_return():
    watched = WatchedAddress("10.0.0.1", HERE, may_move=True)
    for _ in range(3):
        watched.check(NEW_INTERFACE)
    watched.confirm(HERE + NEW_INTERFACE)
    watched.check(HERE + NEW_INTERFACE)
    assert watched.host == "10.0.0.1"
    assert watched.is_settled


def test_tentative_address_stays_while_it_leads_to_a_peer():
    watched = WatchedAddress("10.0.0.1", HERE, may_move=True)
    for _ in range(3):
        watched.check(NEW_INTERFACE)
    watched.check(NEW_INTERFACE + ELSEWHERE, routed=["10.7.0.1", "10.0.0.9"])
    assert watched.host == "10.7.0.1"


async def test_agent_on_the_same_machine_does_not_prevent_the_return(autojump_clock):
    agent = StoppableAgent(bound=EVERYWHERE)
    agent.driver.symptoms.unknown_source(Address("10.7.0.1", 7000), now=5.0)
    with pytest.raises(EndOfTestError):
        await watch_address(agent, address_sequence(HERE, *[NEW_INTERFACE] * 6, HERE + NEW_INTERFACE))
    assert agent.driver.own_address.current.host == "10.0.0.1"
