"""A network namespace for agents in the test's process, so that real network faults can run on virtual time.

The machine has two networks, and the address ``.1`` in each:

    eth0  10.0.1.0/24  with the default route, which leads nowhere
    eth1  10.0.2.0/24

The other addresses of both networks play other machines. An agent can bind to them, but no interface lists
them. An agent that listens on all addresses needs its own port.
"""

import ctypes
import socket
import subprocess
from collections import Counter
from contextlib import contextmanager
from ipaddress import ip_address
from pathlib import Path

import trio

from tests.integration.agent.harness import running
from tests.support.isolation import CLONE_NEWNET, network_namespace
from tests.support.netns import run
from tests.support.waiting import eventually

LIBC = ctypes.CDLL(None)
PORT = 7946
SETUP = """
link set lo up
link add eth0 type veth peer name eth1
link set eth0 mtu 1200
link set eth1 mtu 1200
link set eth0 up
link set eth1 up
address add 10.0.1.1/32 dev eth0
address add 10.0.2.1/32 dev eth1
route add local 10.0.1.0/24 dev lo src 10.0.1.1
route add local 10.0.2.0/24 dev lo src 10.0.2.1
route add default dev eth0
"""
"""An MTU below 1280 turns IPv6 off, so that no link-local address appears in the middle of a test."""


class Network:
    """Changes the namespace of a test."""

    def ip(self, commands):
        subprocess.run(["ip", "-batch", "-"], input=commands, text=True, check=True)

    def add_ipv6(self, interface, address):
        """Give `interface` its only IPv6 address, and wait until the kernel has made the address usable."""
        self.ip(
            f"link set {interface} down\nlink set {interface} mtu 1500\n"
            f"link set {interface} addrgenmode none\nlink set {interface} up\n"
            f"address add {address}/64 dev {interface} nodad"
        )
        routes, local_route = (
            Path("/proc/thread-self/net/ipv6_route"),
            f"{ip_address(address).packed.hex()} 80",
        )
        eventually(lambda: local_route in routes.read_text(), what=f"a route to {address}")

    def iptables(self, arguments):
        run("iptables", *arguments.split())

    def drop(self, rule):
        """Drop the packets that match an iptables rule."""
        self.iptables(f"-A INPUT {rule} -j DROP")

    def heal(self):
        self.iptables("-F INPUT")


@contextmanager
def private_network():
    """Keep this thread in a new network namespace until the block ends."""
    with network_namespace():
        assert LIBC.unshare(CLONE_NEWNET) == 0
        network = Network()
        network.ip(SETUP)
        yield network


class FakeDns:
    """Resolves only the names in `hosts`."""

    def __init__(self):
        self.hosts = {}
        self.delays = {}
        """Seconds that the lookup of a name takes."""
        self.lookups = Counter()
        self._getaddrinfo = socket.getaddrinfo

    def getaddrinfo(self, host, port, family=0, type=0, proto=0, flags=0):
        if flags & socket.AI_NUMERICHOST:
            return self._getaddrinfo(host, port, family, type, proto, flags)
        if not (found := self.hosts.get(host.decode())):
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [(0, type, 0, host.decode(), (address, port)) for address in found]

    async def run_without_thread(self, function, *arguments, **_options):
        """Replace `trio.to_thread.run_sync`, so that a lookup can take virtual time."""
        name = arguments[0].decode() if arguments and isinstance(arguments[0], bytes) else ""
        self.lookups[name] += 1
        await trio.sleep(self.delays.get(name, 0))
        return function(*arguments)


def agent_at(name, host, port=PORT, **settings):
    """Run an agent on a fixed port. With an empty `host`, it listens on all addresses."""
    return running(name, "127.0.0.1", bind=f"{host}:{port}", **settings)


def logged(caplog, message, *fields):
    """Return the `fields` of each log record with this message, as text."""
    records = [record for record in caplog.records if record.msg == message]
    return [tuple(str(getattr(record, field)) for field in fields) for record in records]


def advertised(agent, name="a"):
    """Return the host at which `agent` knows the member `name`."""
    return agent.driver.node.member(name).address.host
