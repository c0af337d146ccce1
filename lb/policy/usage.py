"""What a load balancer is doing with its servers, in terms that fit any load balancer."""

from collections.abc import Mapping
from enum import StrEnum
from typing import Any

from msgspec import Struct

from lb.policy.health import Health


class Traffic(StrEnum):
    """Whether a server gets new requests, or why it does not."""

    ACTIVE = "active"
    BACKUP = "backup in use"
    STANDBY = "backup, not in use"
    NO_WEIGHT = "weight 0"
    DRAINED = "drained"
    MAINTENANCE = "maintenance"
    DOWN = "down"

    @property
    def gets_requests(self) -> bool:
        """Whether load balancing chooses the server for new requests."""
        return self in (Traffic.ACTIVE, Traffic.BACKUP)

    @property
    def is_usable(self) -> bool:
        """Whether the server gets requests, or would as soon as the other servers are drained."""
        return self.gets_requests or self is Traffic.STANDBY


class ServerUsage(Struct, frozen=True):
    """One server at one moment."""

    traffic: Traffic
    requests: int = 0  # in flight or queued
    old_requests: int = 0  # in flight in processes that a reload has replaced
    responses: int | None = None  # HTTP responses since an arbitrary time; None if they are not counted
    errors: int = 0  # the 5xx among `responses`
    health: Health = Health.UNKNOWN
    status: str = ""  # the load balancer's own words for the state and the last health check
    address: str = ""  # where requests go, as ``host:port``; "" if that is unknown
    is_checked: bool = False
    has_http_check: bool = False
    check_interval: float = 2.0  # seconds from the end of a health check to the start of the next
    is_checking: bool = False  # a health check is in progress
    is_failing: bool = False  # the last health check failed, although the server may still be UP
    slow_start: int = 100  # percent of its weight that the server gets so far
    is_manual: bool = False  # an operator has set its state in the load balancer itself
    is_disabling: bool = False  # it should be disabled, but clients with a session may still reach it


Usage = Mapping[tuple[str, str], ServerUsage]
"""All servers by backend and name, including those that the operator has configured."""


def as_usage(view: Any) -> Usage | None:  # noqa: ANN401
    """TRANSITION."""
    return None if view is None else {
        (n.backend, n.server): ServerUsage(
            s.traffic, s.requests, s.old_requests, s.responses, s.errors, s.health, s.check.failure,
            s.address,
            s.check.exists, s.check.is_http, s.check_interval, s.check.is_running, s.check.is_changing,
            s.slow_start, s.is_manual, s.is_disabling,
        )
        for n, s in view.servers.items()
    }  # fmt: skip
