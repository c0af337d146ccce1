"""``--discover`` with real multicast DNS, which stays in the test's network namespace."""

import threading
from pathlib import Path

import pytest

from gossip.agent.config.settings import AgentConfig
from gossip.agent.tasks import mdns
from gossip.agent.tasks.mdns import _join, _open
from gossip.errors import StartError
from gossip.serving.log.rate_limit import LogRateLimiter
from tests.integration.agent.harness import eventually, join, statuses
from tests.integration.agent.network.private_network import PORT, agent_at, logged

pytestmark = [pytest.mark.needs("netns"), pytest.mark.usefixtures("network")]


def listening_interfaces():
    """Return the interfaces that are in the multicast group of mDNS, each with its IP version."""
    found, interface = set(), ""
    for row in map(str.split, Path("/proc/thread-self/net/igmp").read_text().splitlines()[1:]):
        if row[0] in ("FB0000E0", "E00000FB"):
            found.add(f"{interface}/4")
        interface = row[1] if ":" in row else interface
    if (groups := Path("/proc/thread-self/net/igmp6")).exists():
        rows = map(str.split, groups.read_text().splitlines())
        found |= {f"{row[1]}/6" for row in rows if row[2] == "ff0200000000000000000000000000fb"}
    return found


async def test_agents_discover_each_other_and_close_their_sockets(caplog):
    async with (
        agent_at("a", "10.0.1.1", 7001, discover="web") as a,
        agent_at("b", "10.0.1.1", 7002, discover="web") as b,
    ):
        await eventually(lambda: logged(caplog, "joined discovered agents", "contacted"), "a join")
        await eventually(lambda: statuses(a) == statuses(b) == {"a": "alive", "b": "alive"}, "one cluster")
        assert listening_interfaces() == {"eth0/4"}
    await eventually(lambda: not listening_interfaces(), "the sockets to close")


@pytest.fixture
def quick(monkeypatch):
    monkeypatch.setattr(mdns, "SEARCH_INTERVAL", 1.2)  # the library ignores a repetition within 1 s
    monkeypatch.setattr(mdns, "ADDRESS_CHECK_INTERVAL", 0.05)
    monkeypatch.setattr(mdns, "WARN_AFTER", 0.1)


@pytest.mark.usefixtures("quick")
async def test_lone_agents_warn_once_and_repeat_a_failed_join(network, caplog):
    network.iptables("-A INPUT -p tcp --syn -j REJECT --reject-with tcp-reset")
    async with (
        agent_at("a", "10.0.1.1", 7001, discover="web") as a,
        agent_at("b", "10.0.1.1", 7002, discover="web") as b,
    ):
        await eventually(lambda: len(logged(caplog, "cannot join a discovered agent")) >= 2, "both to fail")
        network.heal()
        await eventually(lambda: statuses(a) == statuses(b) == {"a": "alive", "b": "alive"}, "one cluster")
    assert (
        logged(caplog, "no other member yet: still searching by multicast DNS", "cluster") == [("web",)] * 2
    )


@pytest.mark.usefixtures("quick")
async def test_discovery_continues_when_its_interface_has_an_address_again(network):
    async with agent_at("a", "10.0.1.1", discover="web", mdns_interface="eth1"):
        await eventually(lambda: listening_interfaces() == {"eth1/4"}, "the sockets to open")
        network.ip("address flush dev eth1")
        await eventually(lambda: not listening_interfaces(), "the sockets to close")
        network.ip("address add 10.0.3.1/32 dev eth1")
        await eventually(lambda: listening_interfaces() == {"eth1/4"}, "new sockets")


@pytest.mark.usefixtures("quick")
async def test_address_changes_leave_no_thread_and_no_traceback(network, caplog):
    earlier = set(threading.enumerate())

    def new_threads():
        return [each for each in threading.enumerate() if "zeroconf" in each.name and each not in earlier]

    async def wait_for_new_browser(old):
        await eventually(lambda: set(new_threads()) - set(old), "a new search")
        return new_threads()

    async with agent_at("a", "", discover="web"):
        seen = await wait_for_new_browser([])
        for change in ("address add 10.0.3.1/32 dev eth1", "link delete eth1"):
            network.ip(change)
            seen = await wait_for_new_browser(seen)
            assert len(seen) == 1
    await eventually(lambda: not new_threads(), "the threads to end")
    assert [record.message for record in caplog.records if record.name == "zeroconf"] == []


@pytest.mark.needs("ipv6")
@pytest.mark.parametrize(
    ("host", "settings", "expected"),
    [
        ("0.0.0.0", {}, {"lo/4", "eth0/4", "eth1/4"}),
        ("0.0.0.0", {"mdns_interface": "eth1"}, {"eth1/4"}),
        ("10.0.2.1", {}, {"eth1/4"}),
        ("10.0.2.1", {"mdns_interface": "eth0"}, {"eth0/4"}),
        ("10.0.2.1", {"mdns_disable_ipv4": True}, {"eth1/6"}),
        ("fd00::1", {}, {"eth1/6"}),
        ("fd00::1", {"mdns_disable_ipv6": True}, {"eth1/4"}),
        ("::", {}, {"eth1/6"}),
    ],
)
def test_settings_select_the_interfaces_and_the_ip_version(network, host, settings, expected):
    network.add_ipv6("eth1", "fd00::1")
    with _open(AgentConfig(**settings), host):
        assert listening_interfaces() == expected


@pytest.mark.parametrize(("host", "family"), [("10.0.1.1", "IPv4"), ("::", "IPv6")])
def test_interface_without_an_address_is_a_start_error(network, host, family):
    network.ip("address flush dev eth1")
    with pytest.raises(StartError, match=f"interface 'eth1' has no {family} address"):
        _open(AgentConfig(mdns_interface="eth1"), host)


async def test_members_are_not_joined_again_and_a_failed_join_is_logged_once(caplog):
    limiter = LogRateLimiter()
    async with agent_at("a", "10.0.1.2") as a, agent_at("b", "10.0.1.3") as b:
        await join(a, b)
        for _ in range(2):
            await _join(a, [f"10.0.1.3:{PORT}", f"10.0.1.4:{PORT}"], limiter)
    assert logged(caplog, "joined discovered agents") == []
    ((reason,),) = logged(caplog, "cannot join a discovered agent", "reason")
    assert reason.startswith("Failed to join 10.0.1.4")
