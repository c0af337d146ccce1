"""The faults. Each is a context manager that starts the fault on some hosts, and repairs them afterwards."""

import subprocess
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from signal import SIGCONT, SIGKILL, SIGSTOP

from benchmarks.comparison.network import plug_in, unplug
from benchmarks.matrix import app
from benchmarks.matrix.cells import Fault
from benchmarks.matrix.site import Host, Site, send_signal

LOSS = 0.1
"""The share of the packets that a host's link loses, in each direction."""


def inject(fault: Fault, site: Site, hosts: list[Host]) -> AbstractContextManager[None]:
    """Return the context in which `hosts` have `fault`."""
    applications = [group for host in hosts for group in host.applications]
    agents = [group for host in hosts for group in host.agents]
    contexts = {
        Fault.CUT: _cut(hosts),
        Fault.LOSS: _lose_packets(site, hosts),
        Fault.PAUSE: _stop(applications + agents),
        Fault.STALL: _stop(applications),
        Fault.KILL: _kill(hosts),
        Fault.DEAD_AGENT: _kill_agents(hosts),
        Fault.ERRORS: _switch_on(app.ERRORS, hosts),
        Fault.BURST: nullcontext(),  # clients cause this fault
        Fault.OVERLOAD: _switch_on(app.OVERLOAD, hosts),
        Fault.SLOW: _switch_on(app.SLOW, hosts),
        Fault.VANISH: _vanish(hosts),
    }
    return contexts[fault]


@contextmanager
def _vanish(hosts: list[Host]) -> Iterator[None]:
    """Unplug the hosts without a repair, so that only the load balancer can close their connections."""
    for host in hosts:
        unplug(host.address)
    yield


@contextmanager
def _cut(hosts: list[Host]) -> Iterator[None]:
    with _vanish(hosts):
        yield
    for host in hosts:
        plug_in(host.address)


@contextmanager
def _lose_packets(site: Site, hosts: list[Host]) -> Iterator[None]:
    """Drop packets where they arrive. A sender would notice a drop in its own namespace."""
    addresses = [site.network.balancer, *(host.address for host in site.hosts)]
    faulty = [host.address for host in hosts]

    def iptables(address: str, arguments: str) -> None:
        subprocess.run(site.network.command_on(address, ["iptables", *arguments.split()]), check=True)

    for address in addresses:
        packets = "! -i lo" if address in faulty else f"-s {','.join(faulty)}"
        iptables(address, f"-A INPUT {packets} -m statistic --mode random --probability {LOSS} -j DROP")
    yield
    for address in addresses:
        iptables(address, "-F INPUT")


@contextmanager
def _stop(groups: list[int]) -> Iterator[None]:
    """Stop processes, as `docker pause` does. The kernel still accepts their connections."""
    send_signal(groups, SIGSTOP)
    yield
    send_signal(groups, SIGCONT)


@contextmanager
def _kill(hosts: list[Host]) -> Iterator[None]:
    with _kill_agents(hosts):
        for host in hosts:
            send_signal(host.applications, SIGKILL)
        yield
        for host in hosts:
            host.start_applications()


@contextmanager
def _kill_agents(hosts: list[Host]) -> Iterator[None]:
    for host in hosts:
        send_signal(host.agents, SIGKILL)
    yield
    for host in hosts:
        host.start_agent()


@contextmanager
def _switch_on(name: str, hosts: list[Host]) -> Iterator[None]:
    for host in hosts:
        (host.folder / name).touch()
    yield
    for host in hosts:
        (host.folder / name).unlink()
