"""The start of an agent under ``gossip run`` or ``init``: it waits for the application before it joins.

The parent does not read the agent's settings. So the agent validates them, waits for the ports that they
name, and reports each step to the parent (`gossip.run.reports`).
"""

import ctypes
import logging
import math
import os
import signal
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from functools import partial
from ipaddress import ip_address
from pathlib import Path
from typing import NamedTuple

import trio

from gossip.agent.agent import Agent, Extension
from gossip.agent.config.cross_checks import MAX_DNS_LABEL
from gossip.agent.config.image_defaults import has_service
from gossip.agent.config.settings import AgentConfig
from gossip.agent.config.sources import explained_config
from gossip.agent.node.interfaces import UNSPECIFIED, interface_addresses
from gossip.agent.service import PROGRAM, main, refuse
from gossip.agent.supervised.application_port import ApplicationPorts
from gossip.agent.supervised.waiting import responding
from gossip.drain.holds import ROLE_PREFIX, Target
from gossip.drain.protocol import ROLE
from gossip.drain.targets import Endpoint, all_targets, endpoints
from gossip.errors import ConfigError
from gossip.run import reports
from gossip.serf.tags import SUPERVISED
from gossip.serving.log.handlers import logging_to_stderr
from gossip.serving.readiness import check_ready_fd
from gossip.settings.duration import Seconds
from gossip.text.host_port import parse_port

PR_SET_PDEATHSIG = 1
MIN_POLL_INTERVAL, MAX_POLL_INTERVAL = 0.025, 1.0
POLL_INTERVAL_SHARE = 0.02
"""The poll interval is this share of the time waited so far, so that a worker's agent is almost idle."""
CLOSED_WARN_AFTER = 60.0
LOOPBACK_WARN_AFTER = 2.0
"""Seconds for which a port must be open only on loopback, because the other listeners may follow."""
WRONG_PORT_INTERVAL = 5.0
"""Seconds between two searches for the application's other listeners. Two in a row must find a listener."""
NO_SERVICE_WARN_AFTER = 5.0
"""Seconds before a missing service is logged. Most one-off commands have ended by then."""
NAME_SUFFIX_BYTES = 4

log = logging.getLogger("gossip.agent")


class JoinConditions(NamedTuple):
    """What the agent waits for before it joins."""

    port_timeout: float
    """Seconds after which the agent joins although the application does not serve."""
    needs_address: bool
    """Whether to wait until this host has an address other than loopback."""
    needs_accept: bool
    """Whether the application must accept a connection, because it may be shutting down."""


def run_supervised(
    flags: Mapping[str, object], config_files: Sequence[Path], conditions: JoinConditions
) -> int:
    """Wait as `wait_until_joinable` does, run the agent, and return its exit code."""
    try:
        config, origins = explained_config(flags, config_files)
        check_ready_fd(config.ready_fd)
    except ConfigError as error:
        return refuse(PROGRAM, error)
    # The readiness notification closes its descriptor, and some reports follow it.
    parent = None if config.ready_fd is None else os.dup(config.ready_fd)
    wait_until_joinable(config, parent, conditions)
    # Labelled containers start and stop without the agent that advertises them.
    serves_only_application = has_service(config) and not config.docker
    extension = Extension(
        tags={SUPERVISED: "1"} if serves_only_application else {},
        tasks=() if has_service(config) else (_warn_without_service,),
        rename=None if "node_name" in origins else partial(_rename, config.node_name, parent),
    )
    return main(flags, config_files, extension=extension)


def _rename(host_name: str, parent: int | None) -> str:
    """Make the parent start its next agents under `host_name` with a random suffix, and return that name."""
    suffix = f"-{os.urandom(NAME_SUFFIX_BYTES).hex()}"
    name = host_name[: MAX_DNS_LABEL - len(suffix)] + suffix
    _report(parent, f"{reports.RENAMED} {name}")
    return name


async def _warn_without_service(agent: Agent) -> None:
    await trio.sleep(NO_SERVICE_WARN_AFTER)
    if not all_targets(agent.driver.node.tags, ROLE):  # the application may have set tags itself
        log.warning(
            "no service is configured: load balancers send no requests here",
            extra={"remedy": "set GOSSIP_SERVICES=NAME=PORT, such as GOSSIP_SERVICES=web=8000"},
        )


def wait_until_joinable(config: AgentConfig, parent: int | None, conditions: JoinConditions) -> None:
    """Return when the agent may join. `parent` is the descriptor for reports."""
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, signal.SIGTERM, 0, 0, 0)  # leave if the parent is killed
    _report(parent, f"{reports.SETTINGS} {config.leave_timeout:f} {config.log_format}")
    while conditions.needs_address and not _has_address():
        time.sleep(MAX_POLL_INTERVAL / 2)
    found = application_ports(config, os.environ, needs_service=conditions.port_timeout == math.inf)
    if found:
        bind = config.bind_endpoint
        gossip = ("" if bind.host in UNSPECIFIED else bind.host, bind.port)
        ports = ApplicationPorts(found, gossip, needs_accept=conditions.needs_accept)
        with (
            logging_to_stderr(config.log_format, config.log_level),
            responding(config.rpc_addr, ports.mismatch) as sleep,
        ):
            is_serving = _wait_for_port(ports, conditions.port_timeout, sleep, warns=True)
        if is_serving:
            _report(parent, reports.SERVING)
        else:
            threading.Thread(target=_report_late_port, args=(ports, parent), daemon=True).start()
    _report(parent, reports.JOINING)


def application_ports(
    config: AgentConfig, environ: Mapping[str, str], *, needs_service: bool
) -> list[Endpoint]:
    """Return the endpoints of the member's services and of its port tag, and the port in the variable PORT.

    The host is "" for any address of this host. PORT is for an application that is advertised with a
    published port. With `needs_service`, PORT does not count for a member that advertises no port.
    """
    own = (config.advertise_endpoint or config.bind_endpoint).host
    host = "" if own in UNSPECIFIED else own
    targets = (*all_targets(config.tags, ROLE), Target(ROLE_PREFIX + ROLE))
    found = endpoints(config.tags, host, targets)
    if needs_service and not found:
        return []
    if port := parse_port(environ.get("PORT", "")):
        found.append((host, port))
    return list(dict.fromkeys(found))


def _wait_for_port(
    ports: ApplicationPorts, timeout: float, sleep: Callable[[float], None], *, warns: bool
) -> bool:
    """Return whether the application serves one of `ports` within `timeout` seconds."""
    began = time.monotonic()
    loopback_since = math.inf
    next_search, searches_with_listener = 1.0, 0
    while not ports.poll():
        waited = time.monotonic() - began
        if waited >= timeout:
            return False
        if warns:
            on_loopback = ports.loopback_only()
            loopback_since = min(loopback_since, waited) if on_loopback else math.inf
            if waited >= next_search:
                next_search = waited + WRONG_PORT_INTERVAL
                searches_with_listener = searches_with_listener + 1 if ports.listens_elsewhere() else 0
            if waited - loopback_since >= LOOPBACK_WARN_AFTER:
                fields = {"port": on_loopback[0], "remedy": "make the application listen on 0.0.0.0"}
                fields["reason"] = ports.mismatch()
                log.warning("the application listens only on loopback: waiting to join", extra=fields)
                warns = False
            elif waited >= CLOSED_WARN_AFTER or (searches_with_listener > 1 and not on_loopback):
                fields = {"ports": ",".join(map(str, ports.numbers)), "after": Seconds(waited)}
                fields["reason"] = ports.mismatch()
                log.warning("the application's port is closed: waiting to join", extra=fields)
                warns = False
        sleep(min(max(waited * POLL_INTERVAL_SHARE, MIN_POLL_INTERVAL), MAX_POLL_INTERVAL))
    return True


def _report_late_port(ports: ApplicationPorts, parent: int | None) -> None:
    _wait_for_port(ports, math.inf, time.sleep, warns=False)
    _report(parent, reports.SERVING)


def _has_address() -> bool:
    addresses = (ip_address(text) for _, text in interface_addresses())
    return any(not address.is_loopback and not address.is_link_local for address in addresses)


def _report(parent: int | None, line: str) -> None:
    """Write a line to the parent. If the parent has died, stop as its death would have stopped this agent."""
    if parent is not None:
        with suppress(BrokenPipeError):
            os.write(parent, f"{line}\n".encode())
            return
        os.kill(os.getpid(), signal.SIGTERM)
