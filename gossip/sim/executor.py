"""Executes the actions of a scenario on a cluster, and ends each fault when its duration is over."""

from collections.abc import Callable, Sequence
from functools import partial
from typing import assert_never

from gossip.sim.actions import (
    AnyAction,
    Compute,
    Crash,
    ForceLeaveMember,
    Heal,
    JoinHosts,
    Jump,
    LeaveCluster,
    Link,
    LoseAddress,
    MassRestart,
    Move,
    OperatorCommand,
    Partition,
    PauseAgent,
    Restart,
    SendUserEvent,
    SetTags,
    Slow,
    StepWallClock,
)
from gossip.sim.cluster import NO_HOST, Cluster
from gossip.sim.host import Host, PauseMode
from gossip.sim.lost_address import watch_address
from gossip.sim.network import Conditions, NetworkFault
from gossip.sim.scenario import Scenario

BLOCKED = Conditions(loss=1.0)


class ActionExecutor:
    """Translates scenario actions into calls on a `Cluster`."""

    def __init__(self, cluster: Cluster, scenario: Scenario) -> None:
        self._cluster = cluster
        self._scenario = scenario

    def perform(self, act: AnyAction) -> None:
        """Execute `act` now. An action that does not apply, such as crashing a stopped agent, is ignored."""
        match act:
            case Partition() | Link():
                self._inject_network_fault(act)
            case LoseAddress():
                outage = self._inject_network_fault(Partition(one=(act.node,), lasts=act.lasts))
                watch_address(self._cluster, self._cluster.hosts[act.node], outage)
            case StepWallClock():
                for name in self._scenario.expand(act.nodes):
                    self._cluster.hosts[name].wall_offset += act.seconds
                    self._cluster.note(name, f"sees its wall clock step by {act.seconds:g} s")
            case Heal():
                self._cluster.note(NO_HOST, "all links heal")
                self._cluster.network.lift_all()
            case OperatorCommand():
                self._cluster.note(NO_HOST, act.what)
            case MassRestart():
                self._restart_all(act)
            case Compute():
                self._compute(act)
            case SetTags() | SendUserEvent() | ForceLeaveMember() | LeaveCluster() | JoinHosts():
                self._command(act, self._cluster.hosts[act.node])
            case _:
                self._inject_process_fault(act, self._cluster.hosts[act.node])

    def end_all(self) -> None:
        """End all faults: network faults, permanent packet loss, CPU load, pauses and slowdowns."""
        cluster = self._cluster
        cluster.note(NO_HOST, "all faults end")
        cluster.network.lift_all()
        cluster.network.clear_permanent_conditions()
        if cluster.driver.processor is not None:
            cluster.driver.processor.end_programs()
        for host in cluster.hosts.values():
            cluster.resume(host)
            if host.cost:
                cluster.slow_down(host, 0.0)

    def _inject_process_fault(
        self, act: Crash | Restart | Move | PauseAgent | Slow | Jump, host: Host
    ) -> None:
        cluster = self._cluster
        match act:
            case Crash():
                cluster.crash(host, machine=act.machine)
            case Restart():
                cluster.restart(host, snapshot=act.snapshot)
            case Move():
                other = cluster.hosts[act.to_address_of] if act.to_address_of else None
                cluster.move(host, address=other.address if other else None)
            case PauseAgent():
                cluster.stall(host, PauseMode.ALL if act.freeze else PauseMode.IO)
                self._end_after(act.lasts, partial(self._resume, host, host.life))
            case Slow():
                cluster.slow_down(host, act.cost)
                self._end_after(act.lasts, partial(cluster.slow_down, host, 0.0))
            case Jump():
                cluster.jump(host, act.seconds)
            case _:
                assert_never(act)

    def _command(
        self, act: SetTags | SendUserEvent | ForceLeaveMember | LeaveCluster | JoinHosts, host: Host
    ) -> None:
        cluster = self._cluster
        match act:
            case SetTags():
                tags, shown = act.tags, f"announces tags {act.tags}"
                if cluster.command(host, lambda node, now: node.set_tags(tags, now), shown) is not None:
                    host.tags = tags
            case SendUserEvent():
                name, payload = act.name, act.payload.encode()
                cluster.command(
                    host,
                    lambda node, now: node.user_event(name, payload, coalesce=False, now=now),
                    f"sends event {name!r}",
                )
            case ForceLeaveMember():
                about, prune = act.about, act.prune
                cluster.command(
                    host,
                    lambda node, now: node.force_leave(about, prune=prune, now=now),
                    f"declares that {about} has left" + (", and erases it" if prune else ""),
                )
            case LeaveCluster():
                cluster.leave(host, drain=act.drain)
            case JoinHosts():
                names = self._scenario.expand(act.to)
                cluster.join(host, names)
            case _:
                assert_never(act)

    def _inject_network_fault(self, act: Partition | Link) -> NetworkFault:
        scenario = self._scenario
        if isinstance(act, Link):
            sources, targets = scenario.expand(act.sources), scenario.expand(act.targets)
            fault = NetworkFault(act.conditions, sources, targets, both_ways=act.both_ways)
            conditions = _format_conditions(act.conditions)
            what = f"links {_format_hosts(sources)} to {_format_hosts(targets)}: {conditions}"
        else:
            one = scenario.expand(act.one)
            other = scenario.expand(act.other) or tuple(n for n in scenario.names if n not in one)
            fault = NetworkFault(BLOCKED, one, other, both_ways=not act.one_way)
            what = (
                f"partition of {_format_hosts(one)} {'to' if act.one_way else 'from'} {_format_hosts(other)}"
            )
        self._cluster.note(NO_HOST, f"begins: {what}")
        self._cluster.network.impose(fault)
        self._end_after(act.lasts, partial(self._lift, fault, what))
        return fault

    def _compute(self, act: Compute) -> None:
        processor = self._cluster.driver.processor
        if processor is None:
            return
        lasts = act.lasts or self._scenario.duration - act.at
        self._cluster.note(NO_HOST, f"{act.programs} other programs compute for {lasts:g} s")
        for _ in range(act.programs):
            processor.compute(lasts * processor.machine.cores / act.programs)

    def _restart_all(self, act: MassRestart) -> None:
        cluster = self._cluster
        hosts = [cluster.hosts[name] for name in self._scenario.expand(act.nodes)]
        for host in hosts:
            cluster.crash(host)
        for host in hosts:
            at = cluster.now + act.within * cluster.rng.random()
            cluster.schedule.at(at, partial(self._start_again, host, host.life, act.snapshot))

    def _start_again(self, host: Host, life: int, snapshot: bool) -> None:
        # A `Move` action may have replaced the host since it crashed.
        is_replaced = self._cluster.hosts[host.name] is not host
        if host.life == life and host.node is None and not is_replaced:
            self._cluster.restart(host, snapshot=snapshot)

    def _resume(self, host: Host, life: int) -> None:
        if host.life == life:
            self._cluster.resume(host)

    def _lift(self, fault: NetworkFault, what: str) -> None:
        self._cluster.note(NO_HOST, f"ends: {what}")
        self._cluster.network.lift(fault)

    def _end_after(self, lasts: float, end: Callable[[], None]) -> None:
        if lasts:
            self._cluster.schedule.at(self._cluster.now + lasts, end)


def _format_hosts(names: Sequence[str]) -> str:
    return ",".join(names) if len(names) <= 8 else f"{names[0]},{names[1]}..{names[-1]} ({len(names)})"


def _format_conditions(conditions: Conditions) -> str:
    changed = [
        f"{field}={getattr(conditions, field)}"
        for field in conditions.__struct_fields__
        if getattr(conditions, field) != getattr(Conditions(), field)
    ]
    return " ".join(changed) or "nothing"
