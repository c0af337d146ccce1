"""The values that a template gets, which include the table ``[lb.haproxy]``, and their validation."""

import re
from collections.abc import Iterator, Sequence
from functools import partial
from typing import Annotated

from msgspec import Struct
from msgspec.structs import replace

from gossip.errors import ConfigError
from lb.haproxy.backend.defaults import CHECK_INTERVAL
from lb.haproxy.backend.tuning import Settings
from lb.haproxy.backend.waiting.script import can_load_from
from lb.haproxy.render import values
from lb.haproxy.render.backend_settings import BackendSettings
from lb.haproxy.render.binds import check_distinct, check_not_identical
from lb.haproxy.render.https import Https, check_networks
from lb.haproxy.render.routes import NO_ROUTE, Route, is_url
from lb.haproxy.render.table_key import Key, check_values, keys_of
from lb.policy.validation import is_safe_name

MAX_SOCKET_PATH = 91
"""HAProxy first binds ``PATH.PID.tmp``, which must fit in a socket address (107 bytes)."""
MAX_FILE_PATH = 1000
"""Maximum length of a path that the template prints. Real paths are much shorter."""
STRICT_KEYWORD = "zero-warning"
STRICT_REASON = "HAProxy warns about each server that is down at a reload, and would then refuse to reload"
_EMPTY_TABLE = BackendSettings()  # built once, because each instance validates all of its keys
_in_lb = partial(Key, is_only_in_lb=True)
_duration = partial(Key, check=values.check_duration, is_imported=True)
_LOG = re.compile(r"[A-Za-z0-9_.:/@<>\[\]-]+( [A-Za-z0-9_.:/@<>\[\]-]+)*")


class Frontend(Struct, frozen=True, forbid_unknown_fields=True):
    """An HAProxy frontend: its bind addresses (``*:80``, ``[::]:80``) and its default backend.

    An address may be followed by ``bind`` options: ``:443 ssl crt /etc/ssl/site.pem alpn h2,http/1.1``.
    """

    name: Annotated[str, Key()] = "http"
    """The frontend's name."""
    binds: Annotated[tuple[str, ...], Key()] = ("*:80",)
    """[Addresses](haproxy.md#listen-addresses) to listen on."""
    backend: Annotated[str, Key()] = "web"
    """Backend that gets the requests. Leave it out if you use routes."""


class RenderConfig(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The template's values other than the plan. Durations use HAProxy's notation (``500ms``, ``30s``).

    Raises:
        ConfigError: a value is invalid, or is not safe to write into haproxy.cfg.
    """

    frontends: Annotated[tuple[Frontend, ...], Key(is_file_only=True)] = (Frontend(),)
    """[The frontends](#keys-of-lbhaproxyfrontends). Default: one, on `listen`."""
    routes: Annotated[tuple[Route, ...], Key(is_derived=True)] = ()
    backend: Annotated[dict[str, BackendSettings], Key(is_derived=True)] = {}  # by the backend's name
    https: Annotated[Https | None, Key(is_derived=True)] = None  # applies to the first frontend
    trusted_proxies: Annotated[
        tuple[str, ...], _in_lb(check=check_networks, printed_by="frontend.rules", is_essential=True)
    ] = ()
    proxy_protocol_from: Annotated[
        tuple[str, ...],
        _in_lb(check=check_networks, needs_http=True, printed_by="frontend.rules", is_essential=True),
    ] = ()
    error_page_503: Annotated[
        str,
        _in_lb(
            check=values.check_page_path,
            needs_http=True,
            printed_by="error_page",
            replaces="errorfile 503",
            is_essential=True,
        ),
    ] = ""
    wait_for_server: Annotated[str, _in_lb(works_in_any_file=True)] = ""
    directory: Annotated[str, Key(is_derived=True)] = "/etc/haproxy"  # of haproxy.cfg
    stats_bind: Annotated[str | None, Key()] = "127.0.0.1:8404"
    stats_auth: Annotated[str, _in_lb()] = ""
    admin_socket: Annotated[str, Key(is_derived=True)] = "/run/haproxy/admin.sock"
    state_file: Annotated[str, Key(is_derived=True)] = "/var/lib/gossip-lb/server-state"
    user: Annotated[str | None, Key(check=values.check_optional_name, is_imported=True)] = None
    """User that runs HAProxy's workers. Default: `haproxy`, if it exists and root starts HAProxy."""
    group: Annotated[str | None, Key(check=values.check_optional_name, is_imported=True)] = None
    """Group that runs HAProxy's workers. Default: like `user`."""
    log: Annotated[str, Key(replaces="log")] = "stdout format raw local0 notice"
    """Arguments of HAProxy's `log` line.

    For an access log, remove the word `notice`. `""` turns logging off.
    """
    global_lines: Annotated[tuple[str, ...], Key(check=values.check_lines, is_file_only=True)] = ()
    """Lines to append to `global`. They override the [built-in values](haproxy.md#built-in-values)."""
    defaults_lines: Annotated[tuple[str, ...], Key(check=values.check_lines, is_file_only=True)] = ()
    """Lines to append to `defaults`. They do not apply to TCP services."""
    balance: Annotated[str, Key(check=values.check_balance)] = "roundrobin"
    """Load balancing algorithm: `roundrobin`, `leastconn`, `first` or `random`."""
    health_check: Annotated[str, Key(check=values.check_health_check, needs_http=True)] = ""
    health_check_interval: Annotated[str, _in_lb(check=values.check_interval, is_essential=True)] = (
        CHECK_INTERVAL
    )
    sticky_cookie: Annotated[str, Key(check=values.check_optional_name, printed_by="backend.rules")] = ""
    """Name of the cookie for [sticky sessions](haproxy.md#sticky-sessions)."""
    page_cookie: Annotated[str, Key(check=values.check_optional_name, printed_by="backend.rules")] = ""
    """Name of the [page cookie](haproxy.md#page-cookie)."""
    retry_non_idempotent: Annotated[bool, Key(works_in_any_file=True)] = False
    """Also retry requests such as POSTs after a server has received them."""
    hard_stop_after: Annotated[str, _duration()] = "5m"
    """How long an old worker may keep finishing requests after a reload."""
    close_spread_time: Annotated[str, Key(check=values.check_duration, printed_by="global_defaults")] = "30s"
    """HAProxy's `close-spread-time`. [Leave it unset.](haproxy.md#custom-templates) Default: none."""
    # TCP repeats a lost SYN after 1 s and after 3 s.
    timeout_connect: Annotated[str, _duration()] = "4s"
    """Timeout for each connection attempt. Default in a sticky backend that waits: 12s."""
    timeout_client: Annotated[str, _duration()] = "50s"
    """How long a client may be inactive. For HTTP the default is 2m, so that slow downloads continue."""
    timeout_server: Annotated[str, _duration()] = "50s"
    """How long a server may be inactive, before its response or between two server-sent events."""
    timeout_tunnel: Annotated[
        str, Key(check=values.check_duration, replaces="timeout tunnel", is_essential=True)
    ] = "1h"
    """How long a WebSocket, or a connection to a TCP service, may be idle."""
    timeout_check: Annotated[str, _duration()] = "2s"
    """How long HAProxy waits for the response to a health check."""
    timeout_http_request: Annotated[str, _duration()] = "10s"
    """How long a client may take to send its request headers."""
    timeout_http_keep_alive: Annotated[str, _duration()] = "10s"
    """How long a client connection stays open between requests."""
    written_keys: Annotated[tuple[str, ...], Key(is_derived=True)] = ()  # even those with default values

    def __post_init__(self) -> None:
        """Validate the values, which come from the operator."""
        _check_frontends(self.frontends)
        _check_stats(self.stats_bind, self.stats_auth)
        check_values(self)
        values.check_one_cookie(self.sticky_cookie, self.page_cookie)
        for field, limit in (("admin_socket", MAX_SOCKET_PATH), ("state_file", MAX_FILE_PATH)):
            values.check_path(field, getattr(self, field), limit)
        if self.has_waits and not can_load_from(self.directory):
            raise ConfigError(f"wait_for_server cannot be used in {self.directory!r}: rename that directory")
        _check_log(self.log)

    def is_set(self, key: str) -> bool:
        """Return whether the value of `key` was chosen, as opposed to being a default."""
        return key in self.written_keys or getattr(self, key) != getattr(DEFAULTS, key)

    @property
    def effective(self) -> "RenderConfig":
        """The settings with the defaults that depend on other settings, as a template prints them."""
        return replace(
            self,
            health_check=values.with_method(self.health_check),
            global_lines=tuple(line for line in self.global_lines if line.split()[0] != STRICT_KEYWORD),
        )

    def settings_of(self, backend: str) -> BackendSettings:
        """Return the settings of `backend`, completed with the general settings.

        A timeout or an interval stays None if the backend inherits it from the ``defaults`` section.
        """
        own = self.backend.get(backend, _EMPTY_TABLE)
        general = DEFAULTS if own.is_tcp else self  # the general health check and cookie need HTTP
        health_check = general.health_check if own.health_check is None else own.health_check
        sticky_cookie, page_cookie = self._cookies_of(own)
        return replace(
            own,
            health_check=values.with_method(health_check),
            balance=own.balance or self.balance,
            sticky_cookie=sticky_cookie,
            page_cookie=page_cookie,
        )

    def _cookies_of(self, own: BackendSettings) -> tuple[str, str]:
        """Return the names of a backend's sticky cookie and page cookie. Each may be ""."""
        # A backend's own cookie replaces a general cookie of either kind.
        general = DEFAULTS if own.is_tcp or own.sticky_cookie or own.page_cookie else self
        sticky_cookie = general.sticky_cookie if own.sticky_cookie is None else own.sticky_cookie
        return sticky_cookie, general.page_cookie if own.page_cookie is None else own.page_cookie

    def tuning_settings(self, backend: str, *, wait_replaces_retries: bool) -> Settings:
        """Return the settings that affect the retries and health checks of `backend`."""
        own = self.backend.get(backend, _EMPTY_TABLE)
        sticky_cookie, page_cookie = self._cookies_of(own)
        general_interval = self.health_check_interval if self.is_set("health_check_interval") else None
        has_connect_timeout = own.timeout_connect or self.is_set("timeout_connect")
        return Settings(
            retry_non_idempotent=self.retry_non_idempotent,
            waits=self.wait_of(backend) > 0,
            wait_replaces_retries=wait_replaces_retries,
            has_sticky_cookie=bool(sticky_cookie),
            has_page_cookie=bool(page_cookie),
            check_interval=own.health_check_interval or general_interval,
            default_connect_timeout=None if has_connect_timeout else self.timeout_connect,
        )

    def wait_of(self, backend: str) -> float:
        """Return the seconds that `wait_for_server` sets for `backend`, or 0."""
        return values.wait_seconds(self._wait_setting_of(backend))

    def may_wait_by_default(self, backend: str) -> bool:
        """Return whether the settings leave it to gossip-lb whether the requests of `backend` wait."""
        return not self._wait_setting_of(backend) and not self.settings_of(backend).sticky_cookie

    def _wait_setting_of(self, backend: str) -> str:
        own = self.backend.get(backend, _EMPTY_TABLE)
        if own.is_tcp:
            return "off"
        if own.wait_for_server is None:
            return self.wait_for_server
        return own.wait_for_server or "off"  # an empty value cancels the general setting

    @property
    def has_waits(self) -> bool:
        """Whether `wait_for_server` is on for all backends, or for any single backend."""
        return self.longest_wait > 0

    @property
    def longest_wait(self) -> float:
        """The longest `wait_for_server` in seconds, or 0."""
        return max([values.wait_seconds(self.wait_for_server), *map(self.wait_of, self.backend)])

    def binds(self, https_listen: Sequence[str]) -> Iterator[tuple[str, str]]:
        """Yield the name of the setting and the address of each listener other than the stats page."""
        yield from (("listen", bind) for frontend in self.frontends for bind in frontend.binds)
        yield from (("listen", bind) for bind in https_listen)
        for name, settings in self.backend.items():
            yield from ((f"tcp_listen in [lb.backend.{name}]", bind) for bind in settings.tcp_listen or ())

    def check_ports(self, https_listen: Sequence[str]) -> None:
        """Verify that the site, the stats page and each TCP service have ports of their own.

        Raises:
            ConfigError: two of them share an address.
        """
        stats = [] if self.stats_bind is None else [("stats_bind", self.stats_bind)]
        check_distinct([*stats, *self.binds(https_listen)])
        frontends = [(f"frontend {each.name}", bind) for each in self.frontends for bind in each.binds]
        check_not_identical([*frontends, *(("[lb.https]", bind) for bind in https_listen)])


def with_routes(config: RenderConfig, routes: Sequence[Route]) -> RenderConfig:
    """Return `config` with `routes` applied to all frontends. Requests that match no route get a 404."""
    is_complete = not routes[-1].condition and not is_url(routes[-1].backend)
    default = routes[-1].backend if is_complete else NO_ROUTE
    return replace(
        config,
        routes=tuple(routes[:-1] if is_complete else routes),
        frontends=tuple(replace(frontend, backend=default) for frontend in config.frontends),
    )


def check_backends(config: RenderConfig, backends: Sequence[str]) -> None:
    """Verify that every frontend uses one of `backends`.

    Raises:
        ConfigError: a frontend names an unknown backend.
    """
    for frontend in config.frontends:
        if frontend.backend not in (*backends, NO_ROUTE):
            raise ConfigError(
                f"frontend {frontend.name} uses the unknown backend {frontend.backend!r}: "
                f"the backends are {', '.join(backends)}"
            )


def _check_log(log: str) -> None:
    if log and not _LOG.fullmatch(log):
        raise ConfigError(f"log {log!r}: write it like 'stdout format raw local0' or '/dev/log local0'")


def _check_frontends(frontends: tuple[Frontend, ...]) -> None:
    names = ["stats", *(frontend.name for frontend in frontends)]
    if len(set(names)) < len(names):
        raise ConfigError(f"frontends {', '.join(names[1:])}: each needs its own name, and not 'stats'")
    for frontend in frontends:
        values.check_name("frontend", frontend.name)
        values.check_binds("bind", frontend.binds)


def _check_stats(bind: str | None, auth: str) -> None:
    user, _, password = auth.partition(":")
    if auth and (
        not is_safe_name(user) or not password or "'" in password or values.UNPRINTABLE.search(password)
    ):
        raise ConfigError("stats_auth: write it like USER:PASSWORD, without ' in the password")
    if bind is not None and not (values.is_bind(bind) if auth else values.is_loopback_bind(bind)):
        advice = (
            "write it like *:8404"
            if auth
            else "the page has no password, use 127.0.0.1:PORT or set stats_auth"
        )
        raise ConfigError(f"stats_bind {bind!r}: {advice}")


DEFAULTS = RenderConfig()
RENDER_ONLY = [name for name, key in keys_of(RenderConfig).items() if key.is_derived or key.is_only_in_lb]
