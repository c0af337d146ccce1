"""The settings of one backend: the table ``[lb.backend.NAME]``."""

import re
from functools import partial
from typing import Annotated

from msgspec import Struct

from gossip.drain.turns import parse_max_unavailable
from gossip.errors import ConfigError
from gossip.settings.setting import Words
from lb.haproxy.config.proxy import CheckRequest
from lb.haproxy.render import values
from lb.haproxy.render.basic_auth import auth_rules
from lb.haproxy.render.table_key import Key, changed_keys_of, check_values

HTTPS_HEADER = ("X-Forwarded-Proto", "https")
_timeout = partial(Key, check=values.check_duration, printed_by="backend.timeouts")
_http_rule = partial(Key, needs_http=True, printed_by="backend.rules")
_HOST_HEADER = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.-]{0,252}(:[0-9]{1,5})?")


class BackendSettings(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    """The settings of one backend. None means that the general setting applies.

    Raises:
        ConfigError: a value is invalid, or is not safe to write into haproxy.cfg.
    """

    health_check: Annotated[str | None, Key(check=values.check_health_check)] = None
    """Path, or method and path. Status 2xx or 3xx passes. `""` checks only that the port is open.

    Default: as in `[lb]`.
    """
    health_check_host: Annotated[str | None, Key(is_derived=True)] = None
    """`Host` header of the health check. `""` sends none.

    Default: the backend's first routed host without a wildcard, preferring routes without a path.
    """
    health_check_https: Annotated[bool | None, Key(is_derived=True)] = None
    """Send `X-Forwarded-Proto: https` in the health check. Set it if another proxy terminates TLS.

    Default: yes, if the backend is served over HTTPS.
    """
    health_check_interval: Annotated[str | None, Key(check=values.check_interval)] = None
    """Time between two health checks. Default: as in `[lb]`."""
    tcp_listen: Annotated[
        tuple[str, ...] | None, Key(check=values.check_binds, printed_by="tcp_services")
    ] = None
    """Makes the backend a [TCP service](../howto/haproxy.md#serve-a-tcp-service) on these addresses."""
    maintenance: Annotated[bool, _http_rule()] = False
    """Answer every request with status 503 and the maintenance page."""
    maintenance_page: Annotated[str | None, _http_rule(check=values.check_page_path)] = None
    """Absolute path of that page. Default: `error_page_503`, or a built-in page."""
    basic_auth: Annotated[tuple[str, ...], _http_rule(is_secret=True, words=Words.LINES)] = ()
    """Require `USER:PASSWORD`, or one of a list."""
    basic_auth_paths: Annotated[tuple[str, ...], _http_rule()] = ()
    """Paths with a password. Default: all."""
    balance: Annotated[str | None, Key(check=values.check_balance)] = None
    """Load balancing algorithm. Default: as in `[lb.haproxy]`."""
    sticky_cookie: Annotated[str | None, _http_rule(check=values.check_optional_name)] = None
    """Cookie for sticky sessions. `""` turns them off. Default: as in `[lb.haproxy]`."""
    page_cookie: Annotated[str | None, _http_rule(check=values.check_optional_name)] = None
    """Cookie that sends a page's files to its server. `""` turns it off. Default: as in `[lb.haproxy]`."""
    timeout_connect: Annotated[str | None, _timeout()] = None
    """Timeout for each connection attempt. Default: as in `[lb.haproxy]`."""
    timeout_server: Annotated[str | None, _timeout()] = None
    """Timeout for an inactive server. Default: as in `[lb.haproxy]`."""
    timeout_tunnel: Annotated[str | None, _timeout()] = None
    """Timeout for idle WebSockets and TCP connections. Default: as in `[lb.haproxy]`."""
    timeout_check: Annotated[str | None, _timeout()] = None
    """Timeout for a health check. Default: as in `[lb.haproxy]`."""
    wait_for_server: Annotated[str | None, Key(needs_http=True, works_in_any_file=True)] = None
    """How long [requests wait](../howto/wait-for-server.md): up to `10m`, or `off`. Default: as in `[lb]`."""
    lines: Annotated[tuple[str, ...], Key(check=values.check_lines, is_file_only=True)] = ()
    """Lines to add to the backend's section."""
    max_unavailable: Annotated[int | str | None, Key(works_in_any_file=True)] = None
    """How many hosts may deploy or be ejected at once. Default: as in `[lb]`."""
    eject: Annotated[bool | None, Key(needs_http=True, works_in_any_file=True)] = None
    """[Eject](failures.md#a-failing-server-is-ejected) failing and slow HTTP servers.

    Default: only a server that serves nothing. `false` ejects no server.
    """

    def __post_init__(self) -> None:
        """Validate the values, which come from the operator."""
        check_values(self)
        values.check_one_cookie(self.sticky_cookie, self.page_cookie)
        if self.health_check_host and not _HOST_HEADER.fullmatch(self.health_check_host):
            raise ConfigError(
                f"health_check_host {self.health_check_host!a:.80}: write it like shop.example.com"
            )
        if self.is_tcp:
            self._check_tcp_service()
        list(auth_rules("", self.basic_auth, self.basic_auth_paths))
        values.wait_seconds(self.wait_for_server or "")
        if self.max_unavailable is not None:
            try:
                max_unavailable_text(self.max_unavailable)
            except ValueError as error:
                raise ConfigError(f"max_unavailable: {error}") from None

    def _check_tcp_service(self) -> None:
        for name, key in changed_keys_of(self).items():
            if key.needs_http and getattr(self, name):
                raise ConfigError(
                    f"{name} needs HTTP, but tcp_listen makes this a TCP service: remove one of them"
                )
        if self.timeout_server is not None:
            raise ConfigError("timeout_server has no effect on a TCP service: set timeout_tunnel")

    @property
    def is_tcp(self) -> bool:
        """Whether the backend is a TCP service."""
        return self.tcp_listen is not None

    @property
    def check_request(self) -> CheckRequest:
        """The request of the HTTP health check, if these settings come from `RenderConfig.settings_of`."""
        method, _, path = (self.health_check or "").partition(" ")
        headers = [("Host", self.health_check_host)] if self.health_check_host else []
        if self.health_check_https:
            headers.append(HTTPS_HEADER)
        return CheckRequest(method, path, tuple(headers))

    @property
    def has_own_check_request(self) -> bool:
        """Whether `lines` define how the health check is sent. HAProxy rejects a second request."""
        return any(
            line.split()[:2] in (["http-check", "send"], ["http-check", "connect"]) for line in self.lines
        )

    @property
    def timeouts(self) -> dict[str, str]:
        """The timeouts that are set, by HAProxy's name for them."""
        keys = (key for key in changed_keys_of(self) if key.startswith("timeout_"))
        return {key.removeprefix("timeout_"): getattr(self, key) for key in keys}


def max_unavailable_text(value: object) -> str:
    """Return a ``max_unavailable`` setting, which may be an integer or a string, in its canonical spelling.

    Raises:
        ValueError: `value` is not a positive number or percentage.
    """
    if not isinstance(value, int | str):
        raise ValueError(f"expected a number or a percentage, got {value!r:.40}")  # noqa: TRY004
    number, is_percentage = parse_max_unavailable(str(value))
    return f"{number}%" if is_percentage else str(number)
