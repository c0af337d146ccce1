"""The settings of one backend: the table ``[lb.backend.NAME]``."""

import re

from msgspec import Struct
from msgspec.structs import replace

from gossip.drain.turns import parse_max_unavailable
from gossip.errors import ConfigError
from lb.haproxy.render.values import (
    check_balance,
    check_bind,
    check_duration,
    check_health_check,
    check_interval,
    check_lines,
    check_name,
    check_page_path,
    wait_seconds,
)

TIMEOUTS = ("connect", "server", "tunnel", "check")
_HOST_HEADER = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,252}(:[0-9]{1,5})?")


class BackendSettings(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """The settings of one backend. None means that the general setting applies.

    Raises:
        ConfigError: a value is invalid, or is not safe to write into haproxy.cfg.
    """

    health_check: str | None = None  # "" checks only that the port is open
    health_check_host: str | None = None  # by default the host of the backend's route; "" sends no Host
    health_check_https: bool | None = None  # by default whether clients reach the backend over HTTPS
    health_check_interval: str | None = None
    tcp_listen: tuple[str, ...] | None = None  # makes the backend a TCP service on these addresses
    maintenance: bool = False
    maintenance_page: str | None = None  # the path of a file
    balance: str | None = None
    sticky_cookie: str | None = None  # "" turns session persistence off
    timeout_connect: str | None = None
    timeout_server: str | None = None
    timeout_tunnel: str | None = None
    timeout_check: str | None = None
    wait_for_server: str | None = None
    lines: tuple[str, ...] = ()
    max_unavailable: int | str | None = None
    eject: bool | None = None  # whether a failing server is ejected; off by default

    def __post_init__(self) -> None:
        """Validate the values, which come from the operator."""
        check_health_check(self.health_check or "")
        if self.health_check_host and not _HOST_HEADER.fullmatch(self.health_check_host):
            raise ConfigError(
                f"health_check_host {self.health_check_host!a:.80}: write it like shop.example.com"
            )
        if self.health_check_interval is not None:
            check_interval(self.health_check_interval)
        if self.maintenance_page is not None:
            check_page_path("maintenance_page", self.maintenance_page)
        if self.is_tcp:
            self._check_tcp_service()
        if self.balance is not None:
            check_balance(self.balance)
        if self.sticky_cookie:
            check_name("sticky_cookie", self.sticky_cookie)
        for name, value in self.timeouts.items():
            check_duration(f"timeout_{name}", value)
        wait_seconds(self.wait_for_server or "")
        check_lines("lines", self.lines)
        if self.max_unavailable is not None:
            try:
                max_unavailable_text(self.max_unavailable)
            except ValueError as error:
                raise ConfigError(f"max_unavailable: {error}") from None

    def _check_tcp_service(self) -> None:
        for bind in self.tcp_listen or ():
            check_bind("tcp_listen", bind)
        for key in ("sticky_cookie", "maintenance", "maintenance_page", "eject", "wait_for_server"):
            if getattr(self, key):
                raise ConfigError(
                    f"{key} needs HTTP, but tcp_listen makes this a TCP service: remove one of them"
                )
        if self.timeout_server is not None:
            raise ConfigError("timeout_server has no effect on a TCP service: set timeout_tunnel")

    @property
    def is_tcp(self) -> bool:
        """Whether the backend is a TCP service."""
        return self.tcp_listen is not None

    @property
    def has_own_check_request(self) -> bool:
        """Whether `lines` define how the health check is sent. HAProxy rejects a second request."""
        return any(
            line.split()[:2] in (["http-check", "send"], ["http-check", "connect"]) for line in self.lines
        )

    @property
    def timeouts(self) -> dict[str, str]:
        """The timeouts that are set, by HAProxy's name for them."""
        return {name: value for name in TIMEOUTS if (value := getattr(self, f"timeout_{name}")) is not None}

    @property
    def for_haproxy(self) -> "BackendSettings":
        """The settings that only a generated haproxy.cfg can have. The others work with any file."""
        return replace(self, max_unavailable=None, eject=None, wait_for_server=None)

    @property
    def affects_haproxy(self) -> bool:
        """Whether any of the settings needs a generated haproxy.cfg."""
        return self.for_haproxy != BackendSettings()


def max_unavailable_text(value: object) -> str:
    """Return a ``max_unavailable`` setting, which may be an integer or a string, in its canonical spelling.

    Raises:
        ValueError: `value` is not a positive number or percentage.
    """
    if not isinstance(value, int | str):
        raise ValueError(f"expected a number or a percentage, got {value!r:.40}")  # noqa: TRY004
    number, is_percentage = parse_max_unavailable(str(value))
    return f"{number}%" if is_percentage else str(number)
