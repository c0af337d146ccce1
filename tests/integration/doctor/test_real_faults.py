"""``gossip doctor`` reports each kind of finding when the real fault is injected between real agents."""

import json
import signal
import time

import pytest

from gossip.agent.diagnosis.flapping import MIN_OUTAGES
from tests.support.agents import OURS, SERF
from tests.support.netns import QUICK_ANTI_ENTROPY, NamespacedAgent, Namespaces, unavailable_reason
from tests.support.waiting import eventually

pytestmark = [
    pytest.mark.system,
    pytest.mark.skipif(bool(unavailable_reason()), reason=f"no network namespaces: {unavailable_reason()}"),
]

KEYS = ("MDEyMzQ1Njc4OWFiY2RlZg==", "ZmVkY2JhOTg3NjU0MzIxMA==")


def pair(
    net: Namespaces, *options: str, program: tuple[str, ...] = OURS
) -> tuple[NamespacedAgent, NamespacedAgent]:
    """Start n1 and n2, and wait until both know each other."""
    one = net.start("n1", "-profile=local", *options)
    two = net.start("n2", "-profile=local", f"-join={one.host}", *options, program=program)
    eventually(lambda: len(one.members()) == len(two.members()) == 2, 20, "two members")
    return one, two


def findings(agent: NamespacedAgent, *, delays: bool = False) -> list[dict[str, str]]:
    """Return the agent's findings. Omit `delay` findings by default, because a busy machine causes them."""
    done = agent.run("doctor", "--format=json")
    found = json.loads(done.stdout)["findings"]
    assert done.returncode == bool(found), done.stderr
    return [finding for finding in found if delays or finding["check"] != "delay"]


def only_finding(agent: NamespacedAgent) -> tuple[str, str, str]:
    """Wait for a finding, assert that it is the only one, and return its check, peer and direction."""
    latest: list[dict[str, str]] = []

    def is_found() -> bool:
        latest[:] = findings(agent)
        return bool(latest)

    eventually(is_found, 40, "a finding")
    (finding,) = latest
    assert finding["seen"]
    assert finding["remedy"]
    return finding["check"], finding["peer"], finding["direction"]


@pytest.mark.parametrize("program", [OURS, pytest.param(SERF, marks=pytest.mark.serf)])
def test_healthy_cluster_has_no_findings(net, program):
    one, _ = pair(net, program=program)
    assert findings(one) == []
    output = one.run("doctor").stdout
    assert "n1 examined 1 of 1 live peers" in output


@pytest.mark.serf
def test_doctor_causes_no_warnings_in_a_serf_peers_log(net):
    one, two = pair(net, program=SERF)
    before = two.log.read_text()
    assert findings(one) == []
    added = two.log.read_text()[len(before) :]
    assert not [line for line in added.splitlines() if "[WARN]" in line or "[ERR]" in line]


def test_finds_blocked_outbound_udp(net):
    one, two = pair(net)
    two.forbid("-p", "udp", "-s", one.host)
    assert only_finding(one) == ("udp", "n2", "n1 -> n2")
    warning = 'msg="member responds over TCP but not over UDP" member=n2'
    eventually(lambda: warning in one.log.read_text(), 20, "the warning in the log")


def test_finds_blocked_inbound_udp(net):
    one, two = pair(net)
    one.forbid("-p", "udp", "-s", two.host)
    eventually(lambda: only_finding(one) == ("udp", "n2", "n2 -> n1"), 40, "silence to be long enough")


def test_finds_blocked_outbound_tcp(net):
    one, two = pair(net)
    two.forbid("-p", "tcp", "-s", one.host, "--dport", "7946")
    assert only_finding(one) == ("tcp", "n2", "n1 -> n2")


def test_finds_blocked_inbound_tcp(net):
    one = net.start("n1", "-profile=local", starter=QUICK_ANTI_ENTROPY)
    two = net.start("n2", "-profile=local", f"-join={one.host}", starter=QUICK_ANTI_ENTROPY)
    eventually(lambda: len(two.members()) == 2, 20, "two members")
    assert findings(one) == []
    one.forbid("-p", "tcp", "-s", two.host, "--dport", "7946")
    assert only_finding(one) == ("tcp", "n2", "n2 -> n1")


def test_finds_mtu_problem(net):
    one, two = pair(net)
    two.forbid("-p", "udp", "-s", one.host, "-m", "length", "--length", "1000:65535")
    assert only_finding(one) == ("mtu", "n2", "n1 -> n2")


@pytest.mark.parametrize("advertised", ["10.99.77.77", "127.0.0.1"])
def test_finds_peer_with_an_unreachable_advertised_address(net, advertised):
    one = net.start("n1", "-profile=local")
    net.start("n2", "-profile=local", f"-join={one.host}", f"-advertise={advertised}")
    eventually(lambda: len(one.members()) == 2, 20, "two members")
    check, peer, _ = only_finding(one)
    assert (check, peer) == ("address", "n2")


def test_finds_own_unreachable_advertised_address(net):
    one = net.start("n1", "-profile=local")
    two = net.start("n2", "-profile=local", f"-join={one.host}", "-advertise=10.99.77.77")
    eventually(
        lambda: any(found["check"] in ("address", "udp") for found in findings(two)), 40, "a finding of n2"
    )


def test_finds_own_loopback_address_advertised_to_remote_peers(net):
    one = net.start("n1", "-profile=local")
    two = net.start("n2", "-profile=local", f"-join={one.host}", "-advertise=127.0.0.1")
    assert "address" in {found["check"] for found in findings(two)}


def wait_for_rejected_join(agent: NamespacedAgent, seed: NamespacedAgent) -> None:
    """Wait until the only findings of `agent` are the seed's key and the failed join."""

    def found():
        return [(each["check"], each["peer"]) for each in findings(agent)]

    eventually(lambda: found() == [("key", seed.host), ("seed", None)], 40, lambda: str(found()))


def test_finds_mismatched_keys(net):
    one = net.start("n1", "-profile=local", f"-encrypt={KEYS[0]}")
    two = net.start(
        "n2", "-profile=local", f"-encrypt={KEYS[1]}", f"-retry-join={one.host}", "-retry-interval=1s"
    )
    assert only_finding(one) == ("key", two.host, f"{two.host} -> n1")
    wait_for_rejected_join(two, one)


def test_finds_peer_without_a_key(net):
    one = net.start("n1", "-profile=local", f"-encrypt={KEYS[0]}")
    two = net.start("n2", "-profile=local", f"-retry-join={one.host}", "-retry-interval=1s")
    assert only_finding(one)[:2] == ("key", two.host)
    wait_for_rejected_join(two, one)


def test_finds_duplicate_node_name(net):
    one, two = pair(net)
    net.start("n2", "-profile=local", f"-retry-join={one.host}", log="other", waits=False)
    eventually(
        lambda: [found["peer"] for found in findings(one) if found["check"] == "name"] == ["n2"],
        40,
        "the conflict to be seen",
    )
    assert two.process.poll() is None


def test_finds_event_loop_delay_after_sigstop(net):
    one, _ = pair(net)
    one.signal(signal.SIGSTOP)
    time.sleep(1.5)  # this pause is the injected fault
    one.signal(signal.SIGCONT)
    delays = [found for found in findings(one, delays=True) if found["check"] == "delay"]
    assert len(delays) == 1
    assert "the event loop woke late" in delays[0]["seen"]


def test_suspended_peer_is_slow_and_no_firewall_is_blamed(net):
    one = net.start("n1", "-profile=lan")
    two = net.start("n2", "-profile=lan", f"-join={one.host}")

    def is_found() -> bool:
        two.signal(signal.SIGCONT)
        eventually(lambda: one.statuses().get("n2") == "alive", 40, "n2 to be alive")
        two.signal(signal.SIGSTOP)
        found = [(finding["check"], finding["peer"]) for finding in findings(one)]
        assert found in ([], [("slow", "n2")])  # nothing is found if n2 has been marked as failed before
        return bool(found)

    eventually(is_found, 90, "a finding")
    two.signal(signal.SIGCONT)


def test_flapping_member_is_named_and_the_exit_code_stays_0(net):
    one, two = pair(net)
    for _ in range(MIN_OUTAGES):
        two.signal(signal.SIGSTOP)
        eventually(lambda: one.statuses()["n2"] == "failed", 60, "n2 to fail")
        two.signal(signal.SIGCONT)
        eventually(lambda: one.statuses()["n2"] == "alive", 60, "n2 to return")
    assert findings(one) == []
    assert "warning: flapping (n2): " in one.run("doctor").stdout
    assert "lost and regained contact with n2" in one.run("status").stdout
