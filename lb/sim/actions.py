"""Runs the operator commands of a scenario, such as restarting a server or reloading HAProxy.

An ``order`` is a command and its arguments. Times are in seconds. The web server begins to listen WARM
seconds after its agent starts. OTHER is a stopped host, whose former address is reused::

    restart, kill HOST DOWN WARM          the agent leaves or is killed, and the server stops, for DOWN
    restart-agent, kill-agent, kill-server HOST DOWN      the same for only that process
    deploy BACKEND DOWN WARM              a restart of each host, one at a time
    upgrade BACKEND DOWN                  a restart-agent of each host, one at a time
    replace HOST DOWN WARM [OTHER]        a restart at another address
    succeed HOST NEW HOW [OTHER]          HOST leaves, or vanishes if HOW is "kill", and the host NEW starts
    take-over HOST OTHER NAME LATE        HOST's application moves, and its agent follows LATE later, as NAME
    port HOST PORT LATE                   the agent advertises PORT, and the server listens there LATE later
    switch HOST BACKEND DOWN              an application of BACKEND takes over the port
    reuse HOST DOWN LASTS                 an application without an agent takes over the address
    fail-database LASTS                   all servers fail their health checks and their requests
    fail-host HOST RELEASE LASTS          the server behaves like that `Release`
    error-rate, slow-requests SHARE       that fraction of the requests gets a 500, or takes up to 3 s
    client-timeout SECONDS                clients give up after that time
    drain, undrain HOST                   as ``gossip-lb drain`` and ``gossip-lb undrain``
    reload, restart-haproxy HOST          another program does that to the HAProxy of a load balancer
    start-container HOST PORT SERVICE     SERVICE is "shop", "admin" or "unlabelled"
    stop-container HOST PORT

A host with containers needs the tags ``role=containers`` and ``outlives=agent``. Its one agent advertises
several containers. A free port goes to the next container, whichever service that container runs.

A command that takes time is a generator (a `Script`), which yields whenever it must wait.
"""

from collections import defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from functools import partial

from gossip.serf.effects import Effect
from gossip.serf.members import MemberStatus
from gossip.serf.tags import SERVICE
from gossip.sim.cluster import NO_HOST, Cluster
from gossip.sim.host import Host, PauseMode
from gossip.wire.address import Address
from lb.sim.balancer import SimulatedBalancer
from lb.sim.leave import SimulatedLeave
from lb.sim.roles import POOL, POOLS, UNLABELLED
from lb.sim.servers import Release, Servers

Script = Iterator[float | str]
"""A running command. It yields a number of seconds to wait, or the name of a host whose agent must stop."""
KILL_TIMEOUT = 10.0
"""Seconds after which an agent that has not stopped is killed, as Docker does."""
PORT_OVERLAP = 3.0
"""Seconds for which a server that changes its port listens on both."""


class SiteActions:
    """Runs operator commands."""

    def __init__(
        self, cluster: Cluster, servers: Servers, balancers: Mapping[str, SimulatedBalancer]
    ) -> None:
        self.drained: dict[str, int] = {}  # member -> when an operator drained it
        self._cluster = cluster
        self._servers = servers
        self._balancers = balancers
        self._leaves: dict[str, SimulatedLeave] = {}
        self._waiting: dict[str, list[Script]] = {}
        self._addresses: dict[str, Address] = {}  # where each host was when its agent last stopped
        self._commands: dict[str, Callable[..., Script | None]] = {
            "restart": self._restart,
            "restart-agent": self._restart_agent,
            "kill": self._kill,
            "kill-agent": self._kill_agent,
            "kill-server": self._kill_server,
            "deploy": partial(self._for_each_host, self._restart),
            "upgrade": partial(self._for_each_host, self._restart_agent),
            "replace": self._replace,
            "succeed": self._succeed,
            "take-over": self._take_over,
            "port": self._change_port,
            "switch": self._switch_application,
            "reuse": self._reuse_address,
            "fail-database": self._fail_database,
            "fail-host": self._fail_host,
            "error-rate": self._set_error_rate,
            "client-timeout": self._set_client_timeout,
            "slow-requests": self._set_slow_share,
            "start-container": self._start_container,
            "stop-container": self._stop_container,
            "drain": self._drain,
            "undrain": self._undrain,
            "reload": self._reload,
            "restart-haproxy": self._restart_haproxy,
        }

    def handle_event(self, what: str) -> None:
        """Run the scenario event `what` if it is an operator command. Ignore any other event."""
        actor, verb, *arguments = what.split()
        if actor == NO_HOST and verb in self._commands:
            script = self._commands[verb](*arguments)
            if script is not None:
                self._resume(script)

    def observe(self, host: Host, effects: Sequence[Effect]) -> None:
        """Advance the graceful leave of `host`, if there is one, with the effects of its agent."""
        if host.name in self._leaves:
            self._leaves[host.name].observe(effects)

    def stopped(self, host: Host) -> None:
        """Resume the scripts that were waiting for the agent of `host` to stop."""
        self._leaves.pop(host.name, None)
        self._addresses[host.name] = host.address
        for script in self._waiting.pop(host.name, ()):
            self._cluster.schedule.at(self._cluster.now, partial(self._resume, script))

    # --- scripts

    def _resume(self, script: Script) -> None:
        wait = next(script, None)
        if isinstance(wait, str) and self._host(wait).node is not None:
            self._waiting.setdefault(wait, []).append(script)
        elif wait is not None:
            seconds = wait if isinstance(wait, float) else 0.0
            self._cluster.schedule.at(self._cluster.now + seconds, partial(self._resume, script))

    def _host(self, name: str) -> Host:
        return self._cluster.hosts[name]

    def _restart(self, name: str, downtime: str, startup_time: str) -> Script:
        self._leave(name)
        yield name
        yield float(downtime)
        self._start(name, startup_time)

    def _restart_agent(self, name: str, downtime: str) -> Script:
        self._servers.agent_only.add(name)
        yield from self._restart(name, downtime, "0")

    def _kill(self, name: str, downtime: str, startup_time: str) -> Script:
        self._servers.cancel_departure(self._host(name))
        self._cluster.crash(self._host(name))
        yield float(downtime)
        self._start(name, startup_time)

    def _kill_agent(self, name: str, downtime: str) -> Script:
        self._servers.agent_only.add(name)
        yield from self._kill(name, downtime, "0")

    def _kill_server(self, name: str, downtime: str) -> Script:
        host = self._host(name)
        self._servers.cancel_departure(host)
        self._servers.stop(host)
        yield float(downtime)
        if host.node is not None:
            self._servers.listen(host)

    def _for_each_host(self, what: Callable[..., Script], backend: str, *arguments: str) -> Script:
        names = [name for name, host in self._cluster.hosts.items() if host.tags.get(POOL) == backend]
        for name in names:
            yield from what(name, *arguments)

    def _replace(self, name: str, downtime: str, startup_time: str, other: str = "") -> Script:
        self._leave(name)
        yield name
        yield float(downtime)
        old = self._host(name)
        before = self._cluster.driver.at[self._host(other).address] if other else None
        if before is not None and (before.node is not None or self._servers.runs(before)):
            before = None  # the other host's address is still in use
        if old.node is None:
            self._servers.startup_delays[name] = float(startup_time)
            self._cluster.move(old, address=before.address if before else None)

    def _succeed(self, name: str, successor: str, how: str, other: str = "") -> Script:
        """Stop or kill a container, and start one with a new name. It reuses the address of `other`."""
        old = self._host(name)
        if how == "kill":
            self._servers.cancel_departure(old)
            self._cluster.crash(old, machine=True)
        else:
            self._leave(name)
            yield name
        address = self._host(other).address if other else None
        if address is not None and self._cluster.driver.at[address].node is not None:
            address = None
        self._start_new(successor, old.tags, address)

    def _take_over(self, name: str, other: str, new_name: str, late: str) -> Script:
        """Start the application of a stopped host at the former address of `other`, and its agent later."""
        old, address = self._host(name), self._addresses.get(other)
        machine = self._cluster.driver.at[address] if address else None
        if machine is None or old.node or machine.node or self._servers.runs(machine):
            return
        machine.is_off = False
        self._servers.listen(machine, service=old.tags.get(POOL, POOLS[0]))
        for process in self._servers.ports_of(machine).values():
            process.owner = new_name
        yield float(late)
        if new_name == name:
            self._cluster.move(old, address=address)
        else:
            self._start_new(new_name, old.tags, address)

    def _start_new(self, name: str, tags: Mapping[str, str], address: Address | None) -> None:
        new = self._cluster.add(name, tags=tags, address=address)
        self._cluster.set_seeds(new, self._balancers)
        self._cluster.boot(new)
        self._cluster.rejoin(new)

    def _change_port(self, name: str, port: str, late: str) -> Script:
        host = self._host(name)
        old, tags = host.tags["port"], {**host.tags, "port": port}
        if host.node is None or old == port:
            return
        self._servers.set_tags(host, tags)
        yield float(late)
        life = host.life
        self._servers.listen(host)
        yield PORT_OVERLAP
        if host.life == life:
            self._servers.stop(host, int(old))

    def _switch_application(self, name: str, backend: str, downtime: str) -> Script:
        """Replace the application of a host with another one on the same port."""
        host = self._host(name)
        life = host.life
        self._servers.cancel_departure(host)
        self._servers.stop(host)
        yield float(downtime)
        if host.life == life and host.node is not None and host.node.status is MemberStatus.ALIVE:
            self._servers.stop(host)
            self._servers.set_tags(host, {**host.tags, POOL: backend})
            self._servers.listen(host)

    def _reuse_address(self, name: str, downtime: str, duration: str) -> Script:
        """Stop a host's agent and server, and let an application without an agent use the address."""
        host = self._host(name)
        self._leave(name)
        yield name
        yield float(downtime)
        if host.node is None and self._cluster.driver.at[host.address] is host:
            self._servers.listen(host, service=UNLABELLED)
        yield float(duration)
        self._start(name, "0")

    def _fail_database(self, duration: str) -> Script:
        faults = self._servers.shared_faults
        faults.database_outages += 1
        faults.has_had_outage = True
        yield float(duration)
        faults.database_outages -= 1

    def _fail_host(self, name: str, behaviour: str, duration: str) -> Script:
        """Make the servers that now run on a host behave like a bad release for a while."""
        releases = {each: each.release for each in self._servers.ports_of(self._host(name)).values()}
        for process in releases:
            process.release = Release(behaviour)
        yield float(duration)
        for process, release in releases.items():
            process.release = release

    def _set_error_rate(self, share: str) -> None:
        self._servers.shared_faults.error_share = float(share)

    def _set_client_timeout(self, seconds: str) -> None:
        for balancer in self._balancers.values():
            balancer.clients.timeout = float(seconds)

    def _set_slow_share(self, share: str) -> None:
        for balancer in self._balancers.values():
            balancer.clients.slow_share = float(share)

    def _start_container(self, name: str, port: str, service: str) -> None:
        """Start a container of `service` on `port`, replacing any container that has the port."""
        self._servers.stop(self._host(name), int(port))
        self._servers.listen(self._host(name), int(port), service)
        _advertise(self._servers, self._host(name))

    def _stop_container(self, name: str, port: str) -> None:
        self._servers.stop(self._host(name), int(port))
        _advertise(self._servers, self._host(name))

    def _drain(self, name: str) -> None:
        self.drained = self.drained | {name: int(self._cluster.now)}
        self._publish_drains()

    def _undrain(self, name: str) -> None:
        self.drained = {member: at for member, at in self.drained.items() if member != name}
        self._publish_drains()

    def _publish_drains(self) -> None:
        for balancer in self._balancers.values():
            balancer.set_drained(self.drained)

    def _reload(self, name: str) -> None:
        self._balancers[name].haproxy.reload()

    def _restart_haproxy(self, name: str) -> None:
        self._balancers[name].haproxy.restart()

    # --- agents

    def _start(self, name: str, startup_time: str) -> None:
        host = self._host(name)
        if host.node is None:
            self._servers.startup_delays[name] = float(startup_time)
            if self._cluster.driver.at[host.address] is host:
                self._cluster.restart(host)
            else:  # another container has its address now
                self._cluster.move(host)

    def _leave(self, name: str) -> None:
        """Start a graceful leave of the agent, as the real agent does on SIGTERM."""
        host, now = self._host(name), self._cluster.now
        if host.node is None or name in self._leaves:
            return
        self._cluster.schedule.at(now + KILL_TIMEOUT, partial(self._kill_if_running, host, host.life))
        if host.stall is not PauseMode.NONE:
            host.postpone_send(partial(self._leave, name))
            return
        leave = self._leaves[name] = SimulatedLeave(self._cluster, host, self._balancers)
        for process in self._servers.ports_of(host).values():
            process.departure = leave.departure
        leave.start()

    def _kill_if_running(self, host: Host, life: int) -> None:
        if host.life == life:
            self._cluster.crash(host)


def _advertise(servers: Servers, host: Host) -> None:
    """Make the tags of `host` list its labelled containers, as ``gossip agent --docker`` does."""
    ports: dict[str, list[str]] = defaultdict(list)
    for port, process in sorted(servers.ports_of(host).items()):
        if process.backend != UNLABELLED:
            ports[SERVICE + process.backend].append(f":{port}")
    tags = {tag: value for tag, value in host.tags.items() if not tag.startswith(SERVICE)}
    servers.set_tags(host, tags | {tag: " ".join(values) for tag, values in ports.items()})
