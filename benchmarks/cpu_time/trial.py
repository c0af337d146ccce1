"""Measures one part with the programs of one source tree, and prints the figures as JSON.

Usage, inside new namespaces: ``python -m benchmarks.cpu_time.trial PART TREE``
"""

import json
import os
import resource
import socket
import sys
import tempfile
import threading
import time
from collections.abc import Mapping
from pathlib import Path
from statistics import median

from benchmarks.balancer.growth.hosts import Hosts, name_of
from benchmarks.comparison.namespace import raise_loopback
from benchmarks.comparison.proc import cpu_seconds
from gossip.agent.node.envelope import Envelope
from gossip.wire.address import Address, pack_address
from gossip.wire.codec import encode
from gossip.wire.messages import PROTOCOL_VERSIONS, Alive, Dead, Ping
from tests.support.fake_agents import PORT
from tests.support.load import Http, Traffic
from tests.support.site import APPLICATION_PORT, STATIC, TIMEOUT, Flags, Member, Site
from tests.support.waiting import eventually

Figures = dict[str, float]

SERVERS, MEMBERS = 100, 5000
AT_REST = f"An agent at rest among {MEMBERS:,} members"
MISSING_SEED = "127.7.0.2"
RATE = 200
"""Requests per second. Each server gets a request in every few polls."""
WARM_UP, PERIOD = 6.0, 30.0
"""Seconds before and of a measurement. gossip-lb's slowest periodic task runs once in `PERIOD`."""
REPEATS = 11
PING_INTERVAL, ACK_TIMEOUT = 0.002, 0.5
ANNOUNCE_INTERVAL = 0.0005
APPLICATION = f"""global
    nbthread 1
    maxconn 1000
frontend application
    mode http
    timeout client 30s
    bind :{APPLICATION_PORT}
    http-request return status 200
"""


def program(tree: Path, package: str) -> tuple[str, ...]:
    """Return the command that runs `package`. Unlike ``python -m``, it imports no more than a script does."""
    return "env", f"PYTHONPATH={tree}", sys.executable, "-P", str(tree / package / "__main__.py")


def measure_balancer(site: Site, tree: Path) -> Figures:
    """Measure gossip-lb while its servers get requests. Another HAProxy plays the application."""
    balancer = site.add_balancer(program=program(tree, "lb"))
    (balancer.folder / "application.cfg").write_text(APPLICATION)
    balancer.spawn(["haproxy", "-db", "-f", "application.cfg"], "application.log")
    _surround(balancer, SERVERS, {"svc.web": str(APPLICATION_PORT)})
    eventually(lambda: len(balancer.in_rotation()) == SERVERS, TIMEOUT, balancer.log)
    _Peer(balancer).drain_broadcasts()
    with site.load([Traffic("GET", RATE, Http(keep_alive=True))]) as load:
        time.sleep(WARM_UP)
        usage = _daemon_usage(balancer, PERIOD)
    assert not load.failures, str(load)
    return {f"`gossip-lb` with {SERVERS} servers and {RATE} requests per second, ms/s": usage}


def measure_commands(site: Site, tree: Path) -> Figures:
    """Measure the commands that health checks and monitoring repeat."""
    balancer = site.add_balancer(program=program(tree, "lb"))
    host, _ = site.add_hosts(2, application=STATIC, program=program(tree, "gossip"))
    site.wait_until_idle()
    figures = {}
    for words in ("ready --remember --soak 10s", "ready --remember"):
        figures[f"A repeated `gossip {words}`, ms"] = _command_usage(host, words)
    figures["`gossip-lb status`, ms"] = _command_usage(balancer, "status")
    return figures


def measure_agent(site: Site, tree: Path) -> Figures:
    """Measure an agent at rest. In a large cluster, some member has usually failed in the last day."""
    agent, peer = _agent_at_rest(site, tree, {})
    figures = {f"{AT_REST}, ms/s": _daemon_usage(agent, PERIOD)}
    peer.fail()
    time.sleep(WARM_UP)
    figures[f"{AT_REST} and one failed member, ms/s"] = _daemon_usage(agent, PERIOD)
    assert len(agent.members()) == MEMBERS + 1, "the agent has lost members"
    return figures


def measure_missing_seed(site: Site, tree: Path) -> Figures:
    """Measure an agent at rest while a seed is down. The agent looks for that seed among all members."""
    agent, _ = _agent_at_rest(site, tree, {"retry-join": [MISSING_SEED], "retry-interval": "1h"})
    return {f"{AT_REST}, with a seed that is down, ms/s": _daemon_usage(agent, PERIOD)}


PARTS = {
    "balancer": measure_balancer,
    "commands": measure_commands,
    "agent": measure_agent,
    "missing-seed": measure_missing_seed,
}


class _Peer:
    """Sends datagrams to the agent of `member`. The peer joins, because only acks to members carry news."""

    NAME, ADDRESS = "peer", "127.7.0.1"

    def __init__(self, member: Member) -> None:
        self._name = member.name
        self._envelope = Envelope(compress=False, keyring=None)
        self._socket = socket.socket(type=socket.SOCK_DGRAM)
        self._socket.settimeout(ACK_TIMEOUT)
        self._socket.bind((self.ADDRESS, PORT))
        self._socket.connect((member.address, PORT))
        self._send(
            encode(Alive(1, self.NAME, pack_address(self.ADDRESS), PORT, b"", bytes(PROTOCOL_VERSIONS)))
        )

    def drain_broadcasts(self) -> None:
        """Ping until the acks carry no news. Gossip alone needs minutes to pass on thousands of joins."""
        eventually(lambda: len(self._ping()) > 1, TIMEOUT, "an ack with news")
        eventually(
            lambda: len(self._ping()) == 1, TIMEOUT, "an empty broadcast queue", interval=PING_INTERVAL
        )

    def fail(self) -> None:
        """Announce this peer's failure in the name of another member."""
        self._send(encode(Dead(1, self.NAME, name_of(0))))

    def _ping(self) -> list[bytes]:
        self._send(encode(Ping(1, self._name)))
        try:
            return self._envelope.open_packet(self._socket.recv(65536), 0.0)
        except TimeoutError:
            return []  # the agent limits the datagrams of one sender

    def _send(self, *parts: bytes) -> None:
        self._socket.send(self._envelope.packet(parts, crc=True))


def _agent_at_rest(site: Site, tree: Path, flags: Flags) -> tuple[Member, _Peer]:
    agent = site.add_host("", flags, application=None, program=program(tree, "gossip"))
    _surround(agent, MEMBERS, {"role": "backend"})
    peer = _Peer(agent)
    peer.drain_broadcasts()
    time.sleep(WARM_UP)
    return agent, peer


def _surround(member: Member, count: int, tags: Mapping[str, str]) -> None:
    """Start `count` fake members, and announce them until `member` knows them all."""
    hosts = Hosts(count, Address(member.address, PORT))
    threading.Thread(target=hosts.run, daemon=True).start()

    def knows_all() -> bool:
        known = member.members()
        missing = [number for number in range(count) if name_of(number) not in known]
        for number in missing:
            hosts.set_tags(number, tags)
            time.sleep(ANNOUNCE_INTERVAL)
        return not missing

    eventually(knows_all, TIMEOUT, f"{count} members", interval=0.5)


def _daemon_usage(member: Member, seconds: float) -> float:
    """Return the CPU milliseconds per second that the agent or gossip-lb uses in the next `seconds`."""
    before = cpu_seconds(member.daemon.pid)
    time.sleep(seconds)
    return 1000 * (cpu_seconds(member.daemon.pid) - before) / seconds


def _command_usage(member: Member, words: str) -> float:
    """Return the median CPU milliseconds of a command. Its first run does not count."""
    samples = []
    for _ in range(1 + REPEATS):
        before = _usage_of_children()
        done = member.run(*member.program, *words.split())
        assert done.returncode == 0, done.stdout + done.stderr
        samples.append(_usage_of_children() - before)
    return 1000 * median(samples[1:])


def _usage_of_children() -> float:
    usage = resource.getrusage(resource.RUSAGE_CHILDREN)
    return usage.ru_utime + usage.ru_stime


def main(part: str, tree: str) -> None:
    """Run the trial."""
    if os.getpid() != 1:
        sys.exit("a trial needs its own namespaces: run 'python -m benchmarks.cpu_time'")
    raise_loopback()
    _, most_files = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most_files, most_files))  # each fake member has a socket
    with tempfile.TemporaryDirectory() as folder, Site(Path(folder)) as site:
        print(json.dumps(PARTS[part](site, Path(tree))))


if __name__ == "__main__":
    main(*sys.argv[1:])
