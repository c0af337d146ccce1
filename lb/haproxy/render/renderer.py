"""Renders a plan (the backends and their servers) as haproxy.cfg, using a Jinja2 template.

The same plan and template always give the same bytes: the output does not depend on the clock, the host name
or dict order. The file contains its own digest in a ``setenv LB_DIGEST`` line, so that gossip-lb can query
which file a worker has loaded. The digest is computed with the digest fields blanked.
`lb.haproxy.render.verify_output` verifies the result independently of this module.
"""

import re
from collections.abc import Mapping, Sequence, Set
from importlib.resources import files
from traceback import walk_tb
from typing import Protocol

from jinja2 import StrictUndefined, TemplateError, TemplateSyntaxError, Undefined
from jinja2.sandbox import SandboxedEnvironment
from markupsafe import Markup
from msgspec import Struct, to_builtins
from msgspec.structs import replace

from gossip.errors import ConfigError
from lb.haproxy.api.old_worker_routing import use_server_rule
from lb.haproxy.config.parser import BLANK_DIGEST, count_digests, set_digest
from lb.haproxy.render.backend_settings import BackendSettings
from lb.haproxy.render.https import Https, check_trusted_proxies, forwarding_rules
from lb.haproxy.render.routes import (
    NO_ROUTE,
    Route,
    has_restricted_socket,
    linear_lookup,
    route_lookup,
    route_rules,
    route_table,
)
from lb.haproxy.render.values import (
    UNPRINTABLE,
    check_balance,
    check_duration,
    check_health_check,
    check_lines,
    check_name,
    check_path,
    is_bind,
    is_loopback_bind,
    with_method,
)
from lb.haproxy.render.verify_output import inspect
from lb.policy.plan import Plan, Server
from lb.policy.validation import is_safe_name

MAX_SOCKET_PATH = 91
"""HAProxy first binds ``PATH.PID.tmp``, which must fit in a socket address (107 bytes)."""
MAX_FILE_PATH = 1000
"""Maximum length of a path that the template prints. Real paths are much shorter."""
TEMPLATE_NAME = "haproxy.cfg.j2"
DEFAULT_CHECK_TIMEOUT = "300ms"
HTTP_CHECK_TIMEOUT = "2s"
"""Replaces `DEFAULT_CHECK_TIMEOUT` for an HTTP check. An application that takes 400 ms is not down."""
DEFAULT_TUNNEL_TIMEOUT = "1h"

_SAFE = re.compile(r"[A-Za-z0-9_.:/*@\[\]+=,~-]+")
_LOG = re.compile(r"[A-Za-z0-9_.:/@<>\[\]-]+( [A-Za-z0-9_.:/@<>\[\]-]+)*")


class Frontend(Struct, frozen=True, forbid_unknown_fields=True):
    """An HAProxy frontend: its bind addresses (``*:80``, ``[::]:80``) and its default backend.

    An address may be followed by ``bind`` options: ``:443 ssl crt /etc/ssl/site.pem alpn h2,http/1.1``.
    """

    name: str = "http"
    binds: tuple[str, ...] = ("*:80",)
    backend: str = "web"


class RenderConfig(Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The template's values other than the plan. Durations use HAProxy's notation (``500ms``, ``30s``).

    Raises:
        ConfigError: a value is invalid, or is not safe to write into haproxy.cfg.
    """

    frontends: tuple[Frontend, ...] = (Frontend(),)
    routes: tuple[Route, ...] = ()  # take priority over the default backend of a frontend
    backend: dict[str, BackendSettings] = {}  # by the backend's name
    https: Https | None = None  # applies to the first frontend
    trusted_proxies: tuple[str, ...] = ()
    stats_bind: str | None = "127.0.0.1:8404"
    stats_auth: str = ""  # USER:PASSWORD for the stats page; "" for none
    admin_socket: str = "/run/haproxy/admin.sock"
    state_file: str = "/var/lib/gossip-lb/server-state"
    user: str | None = None
    group: str | None = None
    log: str = "stdout format raw local0 notice"
    global_lines: tuple[str, ...] = ()
    defaults_lines: tuple[str, ...] = ()
    balance: str = "roundrobin"
    health_check: str = ""  # such as "/healthz" or "GET /healthz"; "" to check only that the port is open
    sticky_cookie: str = ""  # name of the cookie for session persistence; "" for none
    retry_non_idempotent: bool = False
    hard_stop_after: str = "5m"
    # The built-in template writes ``close-spread-time`` only if this value is not the default, because that
    # option makes each reload close connections that clients are about to reuse.
    close_spread_time: str = "30s"
    timeout_connect: str = "500ms"
    timeout_client: str = "30s"
    timeout_server: str = "30s"
    timeout_tunnel: str = DEFAULT_TUNNEL_TIMEOUT
    timeout_check: str = DEFAULT_CHECK_TIMEOUT
    timeout_http_request: str = "10s"
    timeout_http_keep_alive: str = "10s"

    def __post_init__(self) -> None:
        """Validate the values, which come from the operator."""
        _check_frontends(self.frontends)
        _check_stats(self.stats_bind, self.stats_auth)
        check_health_check(self.health_check)
        check_trusted_proxies(self.trusted_proxies)
        for field in ("user", "group", "sticky_cookie"):
            if value := getattr(self, field):
                check_name(field, value)
        for field, limit in (("admin_socket", MAX_SOCKET_PATH), ("state_file", MAX_FILE_PATH)):
            check_path(field, getattr(self, field), limit)
        _check_log(self.log)
        for field in ("global_lines", "defaults_lines"):
            check_lines(field, getattr(self, field))
        check_balance(self.balance)
        for field in self.__struct_fields__:
            if field.startswith("timeout_") or field in ("hard_stop_after", "close_spread_time"):
                check_duration(field, getattr(self, field))

    def settings_of(self, backend: str) -> BackendSettings:
        """Return the settings of `backend`, completed with the general settings.

        A timeout stays None if the backend inherits it from the ``defaults`` section.
        """
        own = self.backend.get(backend, BackendSettings())
        needs_longer_timeout = (
            own.health_check and not self.health_check and self.timeout_check == DEFAULT_CHECK_TIMEOUT
        )
        return replace(
            own,
            health_check=with_method(self.health_check if own.health_check is None else own.health_check),
            balance=own.balance or self.balance,
            sticky_cookie=self.sticky_cookie if own.sticky_cookie is None else own.sticky_cookie,
            timeout_check=own.timeout_check or (HTTP_CHECK_TIMEOUT if needs_longer_timeout else None),
        )


class Rendered(Struct, frozen=True):
    """A rendered configuration, its digest, and the digest of its plan."""

    content: bytes
    digest: str
    backends_digest: str


class ConfigRenderer(Protocol):
    """The interface of renderers, which turn a plan into the content of haproxy.cfg."""

    def render(self, plan: Plan) -> Rendered:
        """Return the file for `plan`.

        Raises:
            ConfigError: the file cannot be rendered.
        """
        ...

    def inspect(self, content: bytes, plan: Plan) -> tuple[str, ...]:
        """Return the problems in `content`, which was rendered from `plan`, or () if it is safe to use."""
        ...


class Renderer:
    """Renders plans with a Jinja2 template.

    Raises:
        ConfigError: the template has a syntax error.
    """

    __slots__ = ("_config", "_template", "_text", "_variables")

    def __init__(self, config: RenderConfig, template: str | None = None) -> None:
        """Compile `template`, or the built-in template if it is None."""
        text = default_template() if template is None else template
        _check_support(config, text)
        environment = SandboxedEnvironment(
            undefined=StrictUndefined,
            # HTML escaping means nothing to HAProxy. `finalize` rejects unsafe values instead.
            autoescape=False,
            trim_blocks=True,
            lstrip_blocks=True,
            keep_trailing_newline=True,
            finalize=refuse_unsafe,
        )
        self._config, self._text = config, text
        try:
            self._template = environment.from_string(text)
        except TemplateSyntaxError as error:
            raise ConfigError(f"cannot read the template: line {error.lineno}: {error.message}") from error
        self._variables: Mapping[str, object] = to_builtins(
            replace(config, health_check=with_method(config.health_check))
        )

    def with_https(self, https: Https | None) -> "Renderer":
        """Return a renderer with the same template and settings that serves `https`.

        Raises:
            ConfigError: the template does not support HTTPS.
        """
        return (
            self if https == self._config.https else Renderer(replace(self._config, https=https), self._text)
        )

    def render(self, plan: Plan) -> Rendered:
        """Return the file for `plan`.

        Raises:
            ConfigError: the template uses an undefined value or prints a forbidden one, or a frontend names a
                backend that the plan does not have.
        """
        check_backends(self._config, sorted(backend.name for backend in plan.backends))
        blank = self._render(plan).encode()
        if count_digests(blank) != 1:
            raise ConfigError(
                "cannot use the template: it needs exactly one line 'setenv LB_DIGEST {{ digest }}'"
            )
        content, digest = set_digest(blank)
        return Rendered(content, digest, plan.digest)

    def inspect(self, content: bytes, plan: Plan) -> tuple[str, ...]:
        """Return the problems in `content`. Only its ``server`` lines may depend on members."""
        return inspect(content, self.render(plan.emptied()).content, plan)

    def _render(self, plan: Plan) -> str:
        backends = tuple(
            {
                "name": backend.name,
                **_backend_variables(self._config.settings_of(backend.name)),
                "use_server": use_server_rule(backend.name),
                "servers": tuple(map(_server_variables, backend.servers)),
            }
            for backend in plan.backends
        )
        *names, stats_name = _frontend_names(
            [*(frontend.name for frontend in self._config.frontends), "stats"],
            {b.name for b in plan.backends},
        )
        frontends = [
            {**_frontend_variables(self._config, frontend), "name": name}
            for frontend, name in zip(self._config.frontends, names, strict=True)
        ]
        routes = self._config.routes
        uses_map = not has_restricted_socket("\n".join((self._text, *self._config.global_lines)))
        try:
            return self._template.render(
                config={**self._variables, "frontends": frontends},
                stats_name=stats_name,
                no_route=NO_ROUTE,
                route_rules=route_rules(routes),
                route_lookup=route_lookup(routes) if uses_map else linear_lookup(routes),
                route_table=route_table(routes) if uses_map else (),
                backends=backends,
                digest=BLANK_DIGEST,
                backends_digest=plan.digest,
            )
        except (
            TemplateError,
            ArithmeticError,
            LookupError,
            TypeError,
            ValueError,
        ) as error:
            raise ConfigError(
                f"cannot render the template: {error} (line {_template_line(error)})"
            ) from error


def with_routes(config: RenderConfig, routes: Sequence[Route]) -> RenderConfig:
    """Return `config` with `routes` applied to all frontends. Requests that match no route get a 404."""
    is_complete = not routes[-1].condition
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


def default_template() -> str:
    """Return the text of the built-in template."""
    return files("lb.haproxy.render").joinpath("templates", TEMPLATE_NAME).read_text("utf-8")


def refuse_unsafe(value: object) -> str:
    """Return `value` as a single safe token. Every expression in a template passes through this check.

    With ``|safe``, a template may print any text except control characters.

    Raises:
        ValueError: `value` is neither an int nor a safe token.
        UndefinedError: `value` is undefined.
    """
    if isinstance(value, Undefined):
        return str(value)  # StrictUndefined raises, and names the missing value
    if type(value) is int:
        return str(value)
    if isinstance(value, Markup) and not UNPRINTABLE.search(value):
        return str(value)
    if type(value) is str and _SAFE.fullmatch(value):
        return value
    raise ValueError(
        f"{value!a:.80} may not be printed: a template may print only integers, and words that contain "
        "no quotes, spaces, '$', ';' or '#'"
    )


def _check_support(config: RenderConfig, template: str) -> None:
    """Reject settings that `template` would ignore, because it does not print their variables."""
    route_variables = ("route_lookup", "route_table") if "route_lookup" in template else ("config.routes",)
    if config.routes and not all(variable in template for variable in route_variables):
        raise ConfigError(
            "routes have no effect on the template: use route_lookup and route_table in your template "
            "(see 'gossip-lb template' for an example), or remove the routes"
        )
    needed = [("[lb.https]", "frontend.rules")] if config.https else []
    if config.timeout_tunnel != DEFAULT_TUNNEL_TIMEOUT:
        needed.append(("timeout_tunnel", "config.timeout_tunnel"))
    for name, settings in config.backend.items():
        # Skip health_check_host: gossip-lb may have derived it from a route, so the operator may never have
        # set it.
        keys = to_builtins(replace(settings, max_unavailable=None, health_check_host=None))
        needed += [
            (f"{key} in [lb.backend.{name}]", "backend.timeouts" if "timeout" in key else f"backend.{key}")
            for key in keys
        ]
    for setting, variable in needed:
        if variable not in template:
            raise ConfigError(
                f"{setting} has no effect on the template: use {variable} in your template "
                "(see 'gossip-lb template' for an example), or remove the setting"
            )


def _server_variables(server: Server) -> dict[str, object]:
    return {"name": server.name, "address": server.address, "id": server.id, "weight": server.weight}


def _backend_variables(settings: BackendSettings) -> dict[str, object]:
    keys = ("health_check", "health_check_host", "balance", "sticky_cookie", "timeouts", "lines")
    return {key: getattr(settings, key) for key in keys}


def _frontend_variables(config: RenderConfig, frontend: Frontend) -> dict[str, object]:
    binds = frontend.binds
    has_forwardfor = any(line.split()[:2] == ["option", "forwardfor"] for line in config.defaults_lines)
    is_edge = config.https is not None
    rules = tuple(forwarding_rules(config.trusted_proxies, is_edge=is_edge, has_forwardfor=has_forwardfor))
    if config.https is not None and frontend == config.frontends[0]:
        binds += config.https.binds
        rules += tuple(config.https.rules())
    return {"binds": binds, "backend": frontend.backend, "rules": rules}


def _frontend_names(names: Sequence[str], backends: Set[str]) -> list[str]:
    """Return the frontend `names`, adding a suffix to any name that a backend also has.

    HAProxy 3.3 rejects a frontend and a backend with the same name.
    """
    taken = {*names, *backends}
    found = []
    for name in names:
        unique = name
        while unique in (taken if name in backends else ()):
            unique += "-in"
        taken.add(unique)
        found.append(unique)
    return found


def _check_log(log: str) -> None:
    if log and not _LOG.fullmatch(log):
        raise ConfigError(f"log {log!r}: write it like 'stdout format raw local0' or '/dev/log local0'")


def _check_frontends(frontends: tuple[Frontend, ...]) -> None:
    names = ["stats", *(frontend.name for frontend in frontends)]
    if len(set(names)) < len(names):
        raise ConfigError(f"frontends {', '.join(names[1:])}: each needs its own name, and not 'stats'")
    for frontend in frontends:
        check_name("frontend", frontend.name)
        for bind in frontend.binds:
            address, _, options = bind.partition(" ")
            if not is_bind(address) or UNPRINTABLE.search(options) or "#" in options:
                raise ConfigError(
                    f"bind {bind!r:.80}: write it like *:80, 127.0.0.1:8080 or [::]:80, optionally "
                    "followed by HAProxy bind options"
                )


def _check_stats(bind: str | None, auth: str) -> None:
    user, _, password = auth.partition(":")
    if auth and (not is_safe_name(user) or not password or "'" in password or UNPRINTABLE.search(password)):
        raise ConfigError("stats_auth: write it like USER:PASSWORD, without ' in the password")
    if bind is not None and not (is_bind(bind) if auth else is_loopback_bind(bind)):
        advice = (
            "write it like *:8404"
            if auth
            else "the page has no password, use 127.0.0.1:PORT or set stats_auth"
        )
        raise ConfigError(f"stats_bind {bind!r}: {advice}")


def _template_line(error: Exception) -> int:
    """Return the template line that raised `error`. Jinja2 rewrites tracebacks to include that line."""
    frames = walk_tb(error.__traceback__)
    return [0, *(line for frame, line in frames if frame.f_code.co_filename == "<template>")][-1]
