"""Measures the CPU time and the memory of each stack while no requests arrive and nothing changes.

Both stacks run at the same time and check the same application containers. They therefore share one long
window, and any disturbance of the machine affects both. A second window follows with one server drained in
HAProxy. Traefik cannot drain a server, so its stack is unchanged.
"""

import time
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from benchmarks.balancer.cgroup import ControlGroup
from benchmarks.balancer.load import open_loop
from benchmarks.balancer.report import OURS, Figure, Sample
from benchmarks.balancer.site import open_site
from benchmarks.balancer.stacks import RunningStack, Stack
from benchmarks.comparison.cluster import TrialFailedError
from benchmarks.comparison.figures import MEGABYTES, Unit
from lb.haproxy.api.blocking_socket import send_command
from tests.e2e.containers.engine import Container

APPLICATIONS = 4
RATE = 100.0
TIMEOUT = 5.0
"""Seconds in which HAProxy must respond to a command."""
SETTLE = 5.0
"""Seconds between the last request and the window."""
WINDOW = 60.0
"""Seconds over which CPU time is measured. This is two periods of the agents' full state exchange."""
CPU = Figure("CPU at rest", Unit("ms/s", 1e3, 1))
CPU_WHILE_DRAINED = Figure("CPU at rest with a server drained", CPU.unit)
MEMORY = {
    "Pss": Figure("memory at rest (PSS)", MEGABYTES),
    "Anonymous": Figure("memory at rest without program files", MEGABYTES),
}
"""The figures for memory, by their field in smaps_rollup."""


def measure(stacks: Sequence[Stack]) -> Iterator[Sample]:
    """Yield each figure for the whole stacks, and for each of their containers."""
    with open_site([label for stack in stacks for label in stack.labels]) as site:
        running = {stack.name: stack.start(site) for stack in stacks}
        applications, _ = site.start_applications(APPLICATIONS)
        for stack in running.values():
            with open_loop(stack.address, RATE) as load:
                load.wait_until_serving(applications)
        groups = {name: _control_groups(stack) for name, stack in running.items()}
        yield from _cpu_samples(CPU, groups)
        for name, by_role in groups.items():
            memory = {role: group.memory() for role, group in by_role.items()}
            for field, figure in MEMORY.items():
                yield from _samples(figure, name, {role: fields[field] for role, fields in memory.items()})
        _drain_one_server(running[OURS].proxy)
        yield from _cpu_samples(CPU_WHILE_DRAINED, groups)


def _drain_one_server(proxy: Container) -> None:
    socket = Path(f"/proc/{proxy.inspect()['State']['Pid']}/root/run/haproxy/admin.sock")
    backend, server, *_ = send_command(socket, "show stat -1 4 -1", TIMEOUT).splitlines()[1].split(",")
    if error := send_command(socket, f"set server {backend}/{server} state drain", TIMEOUT).strip():
        raise TrialFailedError(f"haproxy did not drain {backend}/{server}: {error}")


def _cpu_samples(figure: Figure, groups: Mapping[str, Mapping[str, ControlGroup]]) -> Iterator[Sample]:
    time.sleep(SETTLE)
    cpu = _cpu_shares([group for by_role in groups.values() for group in by_role.values()])
    for name, by_role in groups.items():
        yield from _samples(figure, name, {role: cpu[group] for role, group in by_role.items()})


def _control_groups(stack: RunningStack) -> dict[str, ControlGroup]:
    containers = {"proxy container": stack.proxy, "agent container": stack.agent}
    return {role: ControlGroup(container) for role, container in containers.items() if container}


def _cpu_shares(groups: Sequence[ControlGroup]) -> dict[ControlGroup, float]:
    """Wait for `WINDOW`, and return each group's CPU seconds per second."""
    began, before = time.monotonic(), {group: group.cpu_seconds() for group in groups}
    time.sleep(WINDOW)
    seconds = time.monotonic() - began
    return {group: (group.cpu_seconds() - before[group]) / seconds for group in groups}


def _samples(figure: Figure, contender: str, by_role: Mapping[str, float]) -> Iterator[Sample]:
    yield Sample(Figure(f"{figure.label}: whole stack", figure.unit), contender, sum(by_role.values()))
    for role, value in by_role.items():
        yield Sample(Figure(f"{figure.label}: {role}", figure.unit), contender, value)
