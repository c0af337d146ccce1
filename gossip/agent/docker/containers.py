"""The state of the labelled containers, and the rules for which of them take traffic. No I/O.

Only an inspection can make a container eligible. An event can only withdraw one; see `watcher`.
"""

import re
import signal
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple

from gossip.agent.docker.labels import ServiceEndpoint
from gossip.agent.docker.models import SERVICE_LABEL, ContainerHealth, Details, Event, Summary
from gossip.drain.holds import Target
from gossip.drain.name_suffixes import NEW_SUFFIXES
from gossip.drain.weights import Weight
from gossip.system.signals import signal_number

MAX_CONTAINERS = 1024
"""Labelled containers that are tracked; far more than fit into the tags of an agent."""
EXIT_ACTIONS = ("die", "died", "stop", "destroy", "remove")
SHUTDOWN_SIGNALS = (signal.SIGINT, signal.SIGQUIT, signal.SIGTERM)
"""Signals that usually end a process, and so are likely to come from ``docker stop --signal``."""
DEFAULT_STOP_TIMEOUT = 10
"""Seconds after which ``docker stop`` sends SIGKILL, unless the container has its own stop timeout."""
STOP_MARGIN = 5.0
"""Seconds added to the stop timeout before a container counts as having survived a shutdown signal."""
DEFAULT_HEALTH_INTERVAL = 30.0
"""Seconds between health checks if the container does not set an interval."""
_REAL_TIME_SIGNAL = re.compile(r"(RTMIN|RTMAX)([+-]\d+)")


class ContainerServer(NamedTuple):
    """An endpoint that takes traffic. Servers sort by their container's start time, oldest first."""

    started_at: str
    service: str
    address: str
    weight: Weight | None = None
    is_unchecked: bool = False  # see `gossip.agent.unchecked`

    @property
    def target(self) -> Target:
        """The server as a hold names it."""
        return Target(self.service, self.address)


@dataclass(slots=True)
class Container:
    """One run of a labelled container. Times are seconds on the caller's monotonic clock."""

    tracked_since: float
    details: Details | None = None
    """The result of the latest inspection; None before the first."""
    inspected_at: float = 0.0
    endpoints: frozenset[ServiceEndpoint] = frozenset()
    weight: Weight | None = None
    """The weight of each endpoint, from the label ``gossip.weight``."""
    network_owner_id: str = ""
    """The container whose network namespace has the endpoints."""
    fingerprint: tuple[str, str] | None = None
    """The `Summary.fingerprint` from the latest container list."""
    signals: dict[int, float] = field(default_factory=dict)
    """When each signal was last sent to the container."""
    is_paused: bool = False
    is_ready: bool = False
    """Whether the container passed its health check or, without one, the TCP probe."""
    reported_reason: str | None = None
    """The last logged reason why the container is not announced."""

    @property
    def health(self) -> ContainerHealth | None:
        """The result of the health check, or None if the container has no health check."""
        health = self.details and self.details.state.health
        return health if health and health.status not in ("", "none") else None

    @property
    def health_interval(self) -> float:
        """Seconds between two runs of the health check."""
        check = self.details and self.details.config.healthcheck
        return check.interval / 1e9 if check and check.interval else DEFAULT_HEALTH_INTERVAL

    @property
    def awaits_health_check(self) -> bool:
        """Whether the health status does not come from a check: after a start, and after a pause."""
        return self.health is not None and _health_result(self.health) is None

    @property
    def needs_probe(self) -> bool:
        """Whether the container has no health check and its ports have not accepted a connection yet."""
        return bool(self.endpoints) and self.health is None and not self.is_ready

    def stopping_signal(self, now: float) -> int | None:
        """Return the signal that is presumably shutting the container down, if any.

        The stop signal counts until the next start. The event of ``docker stop --signal INT`` is the same as
        that of ``docker kill --signal INT``, so other signals count only until a stop would have finished.
        """
        if self.details is None:
            return None
        config = self.details.config
        final = (parse_signal(config.stop_signal) or signal.SIGTERM, signal.SIGKILL)
        timeout = max(config.stop_timeout or 0, DEFAULT_STOP_TIMEOUT) + STOP_MARGIN
        for number, sent_at in self.signals.items():
            if number in final or (number in SHUTDOWN_SIGNALS and now < sent_at + timeout):
                return number
        return None

    def blocked_reason(self, now: float) -> str | None:
        """Return why the container's endpoints must not take traffic, or None if they may."""
        if number := self.stopping_signal(now):
            return f"the container received signal {number} and is stopping"
        if self.is_paused:
            return "the container is paused"
        if self.is_ready:
            return None
        if self.health is None:
            addresses = ", ".join(sorted({endpoint.address for endpoint in self.endpoints}))
            return f"waiting for the container to accept connections at {addresses}"
        if self.awaits_health_check:
            return f"waiting for the container's health check, which runs every {self.health_interval:g} s"
        return "the container's health check is failing"


class Containers:
    """The running labelled containers of one engine, by ID."""

    def __init__(self) -> None:
        self._by_id: dict[str, Container] = {}

    def snapshot(self) -> dict[str, Container]:
        """Return the containers that are tracked now."""
        return dict(self._by_id)

    def get(self, container_id: str) -> Container | None:
        """Return a tracked container, or None."""
        return self._by_id.get(container_id)

    def handle_event(self, event: Event, now: float) -> list[str]:
        """Apply the withdrawals that an event implies, and return the IDs of all containers it affects."""
        container_id = event.container_id
        action = event.action if event.type == "container" else ""
        if action in EXIT_ACTIONS or action == "start":
            return self._end_run(event, now)
        if container := self._by_id.get(container_id):
            if action == "pause":
                container.is_paused = True
            elif action == "kill":  # Podman does not say which signal it sent
                container.signals[parse_signal(event.attribute("signal") or "")] = now
            elif event.reports_unhealthy:
                container.is_ready = False
        sharing = self._sharing_network_of(container_id) if event.type == "network" else []
        return [container_id, *sharing] if container else sharing

    def _end_run(self, event: Event, now: float) -> list[str]:
        """Withdraw all addresses of a container's previous run. A start implies that this run has ended."""
        container_id = event.container_id
        affected = self._sharing_network_of(container_id)
        for other in affected:
            self._by_id[other].endpoints = frozenset()
        was_tracked = self._by_id.pop(container_id, None) is not None
        if event.action == "start" and event.attribute(SERVICE_LABEL) is not None:
            self._track(container_id, now)
        return [container_id, *affected] if was_tracked or container_id in self._by_id else affected

    def _sharing_network_of(self, owner_id: str) -> list[str]:
        return [key for key, other in self._by_id.items() if other.network_owner_id == owner_id != key]

    def _track(self, container_id: str, now: float) -> Container | None:
        """Return the container, which is added if it is new; None if `MAX_CONTAINERS` is reached."""
        if container_id not in self._by_id and len(self._by_id) < MAX_CONTAINERS:
            self._by_id[container_id] = Container(tracked_since=now)
        return self._by_id.get(container_id)

    def handle_list(self, rows: Sequence[Summary], requested_at: float, now: float) -> set[str]:
        """Compare with the engine's container list; return the IDs that are gone, new or changed.

        A container that started after `requested_at` is kept, because the list may be too old to have it.
        """
        listed = {row.id for row in rows}
        changed = {
            key
            for key, known in self._by_id.items()
            if key not in listed and known.tracked_since <= requested_at
        }
        for container_id in changed:
            del self._by_id[container_id]
        for row in rows:
            container = self._track(row.id, now)
            if container is not None and container.fingerprint != row.fingerprint:
                container.fingerprint = row.fingerprint
                changed.add(row.id)
        return changed

    def due_for_inspection(self, busy: Collection[str]) -> set[str]:
        """Return the containers to inspect at a resync even if the list shows no change, except `busy` ones.

        These are the containers whose state can change without an event, and the one that has gone longest
        without an inspection. That rotation finds every other difference at a constant cost per resync.
        """
        idle = {key: container for key, container in self._by_id.items() if key not in busy}
        due = {key for key, container in idle.items() if container.awaits_health_check}
        if others := idle.keys() - due:
            due.add(min(others, key=lambda key: idle[key].inspected_at))
        return due

    def handle_inspection(
        self, details: Details, endpoints: frozenset[ServiceEndpoint], network_owner_id: str, now: float
    ) -> Container | None:
        """Store the result of an inspection. Return the container, or None if it is no longer tracked."""
        container = self._by_id.get(details.id)
        if container is None or not details.is_running:
            self.remove(details.id)
            return None
        previous = container.details
        if previous is not None and previous.state.started_at != details.state.started_at:
            container = self._by_id[details.id] = Container(tracked_since=now)
            previous = None
        if endpoints != container.endpoints:
            container.is_ready = False
        container.details, container.inspected_at = details, now
        container.endpoints, container.network_owner_id = endpoints, network_owner_id
        container.is_paused = details.state.paused
        if (health := container.health) is not None:
            if (result := _health_result(health)) is not None:
                container.is_ready = result
            elif previous is None:
                # The result from before the pause is lost. A restart of the agent must not withdraw a server.
                container.is_ready = health.status != "starting"
        return container

    def remove(self, container_id: str) -> None:
        """Stop tracking a container."""
        self._by_id.pop(container_id, None)

    def instances(self) -> dict[str, str]:
        """Return each container's endpoints as ``--service`` values, by short ID, even if it is not ready."""
        return {
            key[:12]: " ".join(f"{service}={address}" for service, address in sorted(container.endpoints))
            for key, container in self._by_id.items()
            if container.endpoints
        }

    def servers(self, now: float) -> Iterator[ContainerServer]:
        """Yield the endpoints that take traffic."""
        for container in self._by_id.values():
            if container.details is not None and container.blocked_reason(now) is None:
                is_unchecked = container.details.name.endswith(NEW_SUFFIXES)
                for service, address in container.endpoints:
                    yield ContainerServer(
                        container.details.state.started_at, service, address, container.weight, is_unchecked
                    )


def _health_result(health: ContainerHealth) -> bool | None:
    """Return whether a container is healthy, or None if its status is not the result of a check.

    The status is "starting" after the container or Docker has started. After a pause, Podman reports "reset",
    and Docker reports "unhealthy" although no check has failed.
    """
    if health.status == "healthy":
        return True
    return False if health.status == "unhealthy" and health.failing_streak else None


def parse_signal(text: str) -> int:
    """Return the number of a signal such as ``15``, ``TERM`` or ``SIGRTMIN+3``, or 0 if it is unknown."""
    name = text.strip().upper().removeprefix("SIG")
    if match := _REAL_TIME_SIGNAL.fullmatch(name):
        return signal.Signals[f"SIG{match[1]}"] + int(match[2])
    return signal_number(text) or 0
