"""What people do to a site, as acts of a scenario: orders to its containers, balancers and members.

`docs/design/simulator.md` lists them. An order is a script that waits for time, or for an agent to stop.
"""

from __future__ import annotations

from collections.abc import Iterator
from functools import partial
from typing import TYPE_CHECKING

from gossip.agent.leave_drain import BUDGET, LEAVE_TIME, TRIES
from gossip.serf.effects import LeaveAnnounced, MemberFailed, MemberLeaving, MemberLeft
from gossip.serf.members import MemberStatus
from gossip.sim.cluster import NO_HOST
from lb.sim.containers import start_container, stop_container
from lb.sim.leave import Leave
from lb.sim.roles import POOL, UNLABELLED, is_balancer

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

    from gossip.serf.effects import Effect
    from gossip.sim.cluster import Cluster
    from gossip.sim.host import Host
    from lb.sim.balancer import SimulatedBalancer
    from lb.sim.servers import Servers

Script = Iterator[float | str]
"""Its steps wait for some seconds, or until the agent of a host has stopped."""
PATIENCE = 10.0
"""Seconds until an agent that does not stop is killed, as Docker does."""
ASKED_AFTER = 0.15
"""Seconds until a balancer has a leaver's question: gossip spreads it."""
OVERLAP = 3.0
"""Seconds for which a server that changes its port listens on both."""


class SiteActions:
    """Carries out the orders."""

    def __init__(
        self, cluster: Cluster, servers: Servers, balancers: Mapping[str, SimulatedBalancer]
    ) -> None:
        self.drained: dict[str, int] = {}  # members that a person has drained, and since when
        self._cluster = cluster
        self._servers = servers
        self._balancers = balancers
        self._leaves: dict[str, Leave] = {}
        self._waiting: dict[str, list[Script]] = {}
        self._verbs: dict[str, Callable[..., Script]] = {
            "restart": self._restart,
            "restart-agent": self._restart_agent,
            "kill": self._kill,
            "kill-agent": self._kill_agent,
            "kill-server": self._kill_server,
            "deploy": partial(self._each, self._restart),
            "upgrade": partial(self._each, self._restart_agent),
            "replace": self._replace,
            "port": self._port,
            "switch": self._switch,
            "reuse": self._reuse,
            "start-container": self._start_container,
            "stop-container": self._stop_container,
            "drain": self._drain,
            "undrain": self._undrain,
            "reload": self._reload,
            "restart-haproxy": self._restart_haproxy,
        }

    def obey(self, what: str) -> None:
        """Carry out an order, if this line that observers are told is one."""
        who, verb, *words = what.split()
        if who == NO_HOST and verb in self._verbs:
            self._go_on(self._verbs[verb](*words))

    def told(self, host: Host, effects: Sequence[Effect]) -> None:
        """Process what a host that leaves hears."""
        leave = self._leaves.get(host.name)
        if leave is None or leave.life != host.life:
            return
        for effect in effects:
            if isinstance(effect, LeaveAnnounced):
                leave.is_announced = True
                self._finish_if_over(leave)
            elif isinstance(effect, MemberLeaving | MemberLeft | MemberFailed):
                self._release(leave, effect.member.name)

    def stopped(self, host: Host) -> None:
        """The agent of `host` has stopped: whoever waited for that goes on."""
        self._leaves.pop(host.name, None)
        for script in self._waiting.pop(host.name, ()):
            self._cluster.schedule.at(self._cluster.now, partial(self._go_on, script))

    # --- scripts

    def _go_on(self, script: Script) -> None:
        wait = next(script, None)
        if isinstance(wait, str) and self._host(wait).node is not None:
            self._waiting.setdefault(wait, []).append(script)
        elif wait is not None:
            seconds = wait if isinstance(wait, float) else 0.0
            self._cluster.schedule.at(self._cluster.now + seconds, partial(self._go_on, script))

    def _host(self, name: str) -> Host:
        return self._cluster.hosts[name]

    def _restart(self, name: str, down: str, warm: str) -> Script:
        self._leave(name)
        yield name
        yield float(down)
        self._start(name, warm)

    def _restart_agent(self, name: str, down: str) -> Script:
        self._servers.alone.add(name)
        yield from self._restart(name, down, "0")

    def _kill(self, name: str, down: str, warm: str) -> Script:
        self._servers.need(self._host(name))
        self._cluster.crash(self._host(name))
        yield float(down)
        self._start(name, warm)

    def _kill_agent(self, name: str, down: str) -> Script:
        self._servers.alone.add(name)
        yield from self._kill(name, down, "0")

    def _kill_server(self, name: str, down: str) -> Script:
        host = self._host(name)
        self._servers.need(host)
        self._servers.stop(host)
        yield float(down)
        if host.node is not None:
            self._servers.listen(host)

    def _each(self, what: Callable[..., Script], backend: str, *words: str) -> Script:
        names = [name for name, host in self._cluster.hosts.items() if host.tags.get(POOL) == backend]
        for name in names:
            yield from what(name, *words)

    def _replace(self, name: str, down: str, warm: str, other: str = "") -> Script:
        self._leave(name)
        yield name
        yield float(down)
        old = self._host(name)
        before = self._host(other) if other else None
        if before is not None and (before.node is not None or self._servers.runs(before)):
            before = None  # its address is in use
        if old.node is None:
            self._servers.late[name] = float(warm)
            self._cluster.move(old, address=before.address if before else None)

    def _port(self, name: str, port: str, late: str) -> Script:
        host = self._host(name)
        old, tags = host.tags["port"], {**host.tags, "port": port}
        if host.node is None or old == port:
            return
        self._servers.set_tags(host, tags)
        yield float(late)
        life = host.life
        self._servers.listen(host)
        yield OVERLAP
        if host.life == life:
            self._servers.stop(host, int(old))

    def _switch(self, name: str, backend: str, down: str) -> Script:
        """Replace the application of a host with another one on the same port."""
        host = self._host(name)
        life = host.life
        self._servers.need(host)
        self._servers.stop(host)
        yield float(down)
        if host.life == life and host.node is not None and host.node.status is MemberStatus.ALIVE:
            self._servers.stop(host)
            self._servers.set_tags(host, {**host.tags, POOL: backend})
            self._servers.listen(host)

    def _reuse(self, name: str, down: str, lasts: str) -> Script:
        """Stop a host's agent and server, and let an application without an agent use the address."""
        host = self._host(name)
        self._leave(name)
        yield name
        yield float(down)
        if host.node is None and self._cluster.driver.at[host.address] is host:
            self._servers.listen(host, service=UNLABELLED)
        yield float(lasts)
        self._start(name, "0")

    def _start_container(self, name: str, port: str, service: str) -> Script:
        start_container(self._servers, self._host(name), int(port), service)
        yield from ()

    def _stop_container(self, name: str, port: str) -> Script:
        stop_container(self._servers, self._host(name), int(port))
        yield from ()

    def _drain(self, name: str) -> Script:
        self.drained = self.drained | {name: int(self._cluster.now)}
        yield from self._tell_all()

    def _undrain(self, name: str) -> Script:
        self.drained = {member: at for member, at in self.drained.items() if member != name}
        yield from self._tell_all()

    def _tell_all(self) -> Script:
        for balancer in self._balancers.values():
            balancer.obey(self.drained)
        yield from ()

    def _reload(self, name: str) -> Script:
        self._balancers[name].haproxy.reload()
        yield from ()

    def _restart_haproxy(self, name: str) -> Script:
        self._balancers[name].haproxy.restart()
        yield from ()

    # --- agents

    def _start(self, name: str, warm: str) -> None:
        host = self._host(name)
        if host.node is None:
            self._servers.late[name] = float(warm)
            if self._cluster.driver.at[host.address] is host:
                self._cluster.restart(host)
            else:  # another container has its address now
                self._cluster.move(host)

    def _leave(self, name: str) -> None:
        """Have the agent leave, as `gossip.agent.agent.Agent.leave_when_asked` does."""
        host, now = self._host(name), self._cluster.now
        if host.node is None or name in self._leaves:
            return
        living = [each.name for each in host.node.members() if each.status is MemberStatus.ALIVE]
        leave = Leave(host, {each for each in living if each in self._balancers and each != name})
        self._leaves[name] = leave
        schedule = self._cluster.schedule
        schedule.at(now + BUDGET - LEAVE_TIME, partial(self._time_is_up, leave))
        schedule.at(now + PATIENCE, partial(self._kill_late, leave))
        for pause in TRIES:
            schedule.at(now + pause + ASKED_AFTER, partial(self._ask, leave, now + BUDGET - LEAVE_TIME))
        self._cluster.leave(host, drain=0.0 if is_balancer(dict(host.tags)) else BUDGET)

    def _ask(self, leave: Leave, deadline: float) -> None:
        for name in sorted(leave.owing):
            if self._is_heard(leave, name):
                self._balancers[name].say_when_drained(leave, deadline)

    def answer(self, leave: Leave, balancer: str) -> None:
        """Process the answer of a balancer, if it arrives."""
        if self._is_heard(leave, balancer):
            self._release(leave, balancer)

    def _is_heard(self, leave: Leave, balancer: str) -> bool:
        network, name = self._cluster.network, leave.host.name
        return network.is_reachable(name, balancer) and network.is_reachable(balancer, name)

    def _release(self, leave: Leave, balancer: str) -> None:
        if balancer in leave.owing:
            leave.owing.discard(balancer)
            self._finish_if_over(leave)

    def _time_is_up(self, leave: Leave) -> None:
        leave.owing.clear()
        leave.is_announced = True
        self._finish_if_over(leave)

    def _finish_if_over(self, leave: Leave) -> None:
        host = leave.host
        if not leave.is_over or host.life != leave.life or host.node is None:
            return
        self._cluster.schedule.at(self._cluster.now, partial(self._finish, leave))

    def _finish(self, leave: Leave) -> None:
        if leave.host.life == leave.life:
            self._cluster.command(leave.host, lambda node, now: node.finish_leave(now), "has drained")

    def _kill_late(self, leave: Leave) -> None:
        if leave.host.life == leave.life:
            self._cluster.crash(leave.host)
