"""When ``--discover`` searches, warns and reopens its sockets. A fake `zeroconf` allows virtual time."""

import errno
from functools import partial

import pytest
import trio
import zeroconf

from gossip.agent.tasks.mdns import announcement
from gossip.errors import StartError
from gossip.wire.address import Address
from tests.integration.agent.harness import join, statuses
from tests.integration.agent.network.private_network import PORT, agent_at, logged

pytestmark = [pytest.mark.needs("netns"), pytest.mark.usefixtures("dns")]

A, B, NOBODY = "10.0.1.1", "10.0.1.3", "10.0.1.4"
KIND = "_serf_web._tcp.local."
ALONE = "no other member yet: still searching by multicast DNS"


class FakeZeroconf:
    """Records when it is opened and what it sends. Times are whole seconds since the start of the test."""

    def __init__(self):
        self.cache = zeroconf.DNSCache()
        self.opened, self.searches, self.errors = [], [], []
        self._start = None

    def _now(self):
        self._start = self._start or trio.current_time()
        return round(trio.current_time() - self._start)

    def open(self, *_arguments, **_options):
        self.opened.append(self._now())
        if self.errors:
            raise self.errors.pop()
        return self

    def send(self, query):
        sent = zeroconf.DNSIncoming(query.packets()[0])
        questions = [(question.name, question.type) for question in sent.questions]
        self.searches.append((self._now(), questions, sorted(each.alias[0] for each in sent.answers())))

    def receive(self, name, host, port=PORT):
        """Cache the announcement of an agent."""
        info = announcement("web", name, Address(host, port))
        info.set_server_if_missing()
        self.cache.async_add_records(
            [info.dns_pointer(), info.dns_service(), info.dns_text(), *info.dns_addresses()]
        )

    def register_service(self, *_arguments, **_options):
        pass

    def add_service_listener(self, *_arguments):
        pass

    def close(self):
        pass


@pytest.fixture
def library(monkeypatch):
    fake = FakeZeroconf()
    monkeypatch.setattr(zeroconf, "Zeroconf", fake.open)
    return fake


async def test_lone_agent_searches_and_joins_only_the_cached_addresses_of_others(
    autojump_clock, library, caplog
):
    library.receive("a", NOBODY)  # its previous run
    library.receive("b", B)
    library.receive("c", NOBODY, port=0)
    library.cache.async_add_records([zeroconf.DNSText(KIND, 16, 1, 4500, b"")])
    async with agent_at("a", A, discover="web") as a, agent_at("b", B):
        await trio.sleep(61)
        assert statuses(a) == {"a": "alive", "b": "alive"}
    assert library.searches == [(60, [(KIND, 12)], [])]
    assert logged(caplog, ALONE, "cluster") == [("web",)]
    assert logged(caplog, "cannot join a discovered agent") == []


async def test_member_lists_the_known_agents_in_its_search_and_does_not_warn(autojump_clock, library, caplog):
    library.receive("b", B)
    library.receive("c", NOBODY)
    async with agent_at("a", A, discover="web") as a, agent_at("b", B) as b:
        await join(b, a)
        await trio.sleep(61)
    assert library.searches == [(60, [(KIND, 12)], ["b", "c"])]
    assert logged(caplog, ALONE) == logged(caplog, "cannot join a discovered agent") == []


async def test_leaving_agent_does_not_warn_that_it_is_alone(autojump_clock, library, caplog):
    async with agent_at("a", A, discover="web") as a:
        a.before_finish_leave = partial(trio.sleep, 2)
        await trio.sleep(29)
        await a.leave()
    assert logged(caplog, ALONE) == []


async def test_sockets_are_reopened_after_a_new_address_and_every_five_seconds_after_an_error(
    autojump_clock, network, library
):
    async with agent_at("a", A, discover="web"):
        await trio.sleep(11)
        library.errors += [OSError(errno.ENODEV, "No such device")] * 2
        network.ip("address add 10.0.3.1/32 dev eth1")
        await trio.sleep(20)
    assert library.opened == [0, 15, 20, 25]


@pytest.mark.needs("ipv6")
async def test_new_ipv6_address_does_not_reopen_ipv4_sockets(autojump_clock, network, library):
    async with agent_at("a", A, discover="web"):
        await trio.sleep(1)
        network.add_ipv6("eth1", "fd00::1")
        await trio.sleep(10)
    assert library.opened == [0]


async def test_socket_that_cannot_be_opened_at_the_start_stops_the_agent(autojump_clock, library):
    library.errors.append(OSError(errno.ENODEV, "No such device"))
    with pytest.raises(ExceptionGroup) as caught:
        async with agent_at("a", A, discover="web"):
            await trio.sleep(1)
    assert caught.group_contains(StartError, match=f"multicast DNS on {A}: No such device")
