"""Takes one real agent or load balancer through the events of a `Crowd`, and measures each event.

A figure's name is the event and the quantity, such as ``vanish_cpu``.
"""

import os
import re
import subprocess
import time
from base64 import b64encode
from contextlib import suppress
from pathlib import Path
from threading import Thread

from benchmarks.comparison.contender import Contender
from benchmarks.comparison.load import open_loop
from benchmarks.comparison.proc import cpu_seconds, memory
from benchmarks.growth.crowd import CHANGING_ZONE, EVENTS, SERVICE_PORT, Crowd
from benchmarks.growth.crowd_sockets import CrowdSockets
from benchmarks.growth.instruments import MIB, StallMeter, cpu_with_children
from benchmarks.growth.report import Figures
from benchmarks.growth.site import (
    BALANCER,
    POLL_INTERVAL,
    PROXY_PORT,
    TIMEOUT,
    balancer_arguments,
    start,
    start_application,
)
from gossip.agent.node.envelope import Envelope
from gossip.errors import GossipError
from gossip.ipc.client import Client
from gossip.serving.log.rate_limit import PERIOD
from gossip.wire.keyring import Keyring
from tests.support.waiting import eventually

RPC = f"{BALANCER.host}:7373"
AFTERMATH_SECONDS = 2.0
"""How long an event is still measured after its last datagram. Handlers and subscribers wait for 1 s."""
REQUESTS_PER_SECOND = 20
REQUEST_TIMEOUT, SLOW_REQUEST = 20.0, 2.0


class AgentInCrowd:
    """A process that runs `command`, and the members around its agent."""

    def __init__(
        self, folder: Path, size: int, command: list[object], keyring: Keyring | None = None
    ) -> None:
        self.crowd = Crowd(size)
        self.envelope = Envelope(compress=False, keyring=keyring)
        self._sockets = CrowdSockets(self.crowd, BALANCER, self.envelope)
        self._log_budget_at = 0.0
        self.pid = start(folder, "agent", *command).pid
        eventually(_is_serving, TIMEOUT, (folder / "agent.log").read_text, interval=POLL_INTERVAL)
        time.sleep(AFTERMATH_SECONDS)

    def rest_before(self, event: str) -> None:
        """Wait until the agent logs joins again. Withheld lines would make `event` look cheaper."""
        if event in ("return", "arrive"):
            time.sleep(max(0.0, self._log_budget_at - time.monotonic()))

    def play(self, event: str) -> None:
        """Let `event` happen, and return when the agent has been sent all the news."""
        if event == "join":
            with Client(RPC) as client:
                client.join([str(self.crowd.senders[0].address)])
        else:
            self._sockets.deliver(self.crowd.play(event))
        if event in ("join", "return"):
            self._log_budget_at = time.monotonic() + PERIOD

    def count_wrong_members(self) -> int:
        """Return how many members the agent does not list with their true status."""
        with Client(RPC) as client:
            listed = {member.name: member.status for member in client.members()}
        return sum(listed.get(name) != member.status for name, member in self.crowd.members.items())


def measure_costs(folder: Path, size: int, program: str, features: str = "") -> Figures:
    """Return the CPU time, the memory and the wrong members of an agent."""
    agent = _start_agent(folder, size, program, has_features=bool(features))
    figures = {}
    for event in EVENTS:
        agent.rest_before(event)
        used = cpu_seconds(agent.pid)
        agent.play(event)
        time.sleep(AFTERMATH_SECONDS)
        figures[f"{event}_cpu"] = (cpu_seconds(agent.pid) - used) * 1000
        figures[f"{event}_memory"] = memory(agent.pid).resident / MIB
        figures[f"{event}_wrong"] = agent.count_wrong_members()
    return figures


def measure_stalls(folder: Path, size: int, program: str, features: str = "") -> Figures:
    """Return the longest waits of a ping. This is a trial of its own, because the pings cost CPU time."""
    agent = _start_agent(folder, size, program, has_features=bool(features))
    figures = {}
    for event in EVENTS:
        agent.rest_before(event)
        with StallMeter(agent.pid, BALANCER, agent.envelope, cpu_seconds) as stall:
            agent.play(event)
            time.sleep(AFTERMATH_SECONDS)
        figures[f"{event}_stall_cpu"] = stall.cpu * 1000
        figures[f"{event}_stall"] = stall.elapsed * 1000
    return figures


def measure_balancer(folder: Path, size: int, program: str) -> Figures:
    """Return what clients see behind the gossip-lb next to `program`, and when its haproxy.cfg is right."""
    start_application(folder, SERVICE_PORT)
    config = folder / "haproxy.cfg"
    agent = AgentInCrowd(folder, size, [f"{program}-lb", *balancer_arguments(config), "--backend", "web"])
    first, *others = EVENTS
    figures = _measure_until_configured(agent, first, config)  # before the join, there is no server
    with open_loop((BALANCER.host, PROXY_PORT), REQUESTS_PER_SECOND, timeout=REQUEST_TIMEOUT) as load:
        for event in others:
            earlier = len(load.exchanges)
            _set_zone_reachable(is_reachable=event != "vanish")
            figures |= _measure_until_configured(agent, event, config)
            sent = load.exchanges[earlier:]
            load.wait_for_responses(time.time())
            figures[f"{event}_sent"] = len(sent)
            figures[f"{event}_failed"] = sum(bool(each.failure) for each in sent)
            figures[f"{event}_slow"] = sum(each.ended - each.sent > SLOW_REQUEST for each in sent)
    return figures


def _measure_until_configured(agent: AgentInCrowd, event: str, config: Path) -> dict[str, float]:
    began, used = time.monotonic(), cpu_with_children(agent.pid)
    agent.play(event)
    running = {name for name, member in agent.crowd.members.items() if member.is_running}
    eventually(lambda: _servers_in(config) == running, TIMEOUT, f"the {event}", interval=POLL_INTERVAL)
    seconds = time.monotonic() - began
    time.sleep(AFTERMATH_SECONDS)
    return {f"{event}_seconds": seconds, f"{event}_cpu": (cpu_with_children(agent.pid) - used) * 1000}


def _servers_in(config: Path) -> set[str]:
    return set(re.findall(r" server (host-\d+)", config.read_text())) if config.exists() else set()


def _set_zone_reachable(*, is_reachable: bool) -> None:
    rule = "--flush INPUT" if is_reachable else f"--append INPUT --destination {CHANGING_ZONE} --jump DROP"
    subprocess.run(["iptables", *rule.split()], check=True)


def _start_agent(folder: Path, size: int, program: str, *, has_features: bool) -> AgentInCrowd:
    contender = Contender(program)
    command = contender.agent("agent", BALANCER.host)
    if contender.is_serf:
        command.append("-disable-compression")  # as in our default, which saves Serf CPU time
    if not has_features:
        return AgentInCrowd(folder, size, command)
    key = os.urandom(32)
    command += [f"-encrypt={b64encode(key).decode()}", f"-snapshot={folder}/snapshot", "-event-handler=wc -l"]
    agent = AgentInCrowd(folder, size, command, Keyring([key]))
    Thread(target=_subscribe, daemon=True).start()
    return agent


def _subscribe() -> None:
    with Client(RPC) as client:
        client.stream()
        for _ in client.records():
            pass


def _is_serving() -> bool:
    with suppress(GossipError), Client(RPC) as client:
        return bool(client.members())
    return False
