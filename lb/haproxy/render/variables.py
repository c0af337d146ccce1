"""The variables that a template gets. `lb.haproxy.render.renderer` explains the passes that use them."""

import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence, Set

from msgspec import Struct, to_builtins

from lb.haproxy.api.old_worker_routing import use_server_rule
from lb.haproxy.config import wait_for_server
from lb.haproxy.config.parser import BLANK_DIGEST
from lb.haproxy.process.failed_requests import HOST_CAPTURE, HOST_SAMPLE, LOG_LINES
from lb.haproxy.render import backend_rules, routes
from lb.haproxy.render.basic_auth import auth_rules
from lb.haproxy.render.binds import has_tls, with_ipv6
from lb.haproxy.render.https import forwarding_rules
from lb.haproxy.render.page_cookie import PAGE_SERVER, PAGE_SERVER_RULE, page_rules
from lb.haproxy.render.render_config import DEFAULTS, Frontend, RenderConfig
from lb.haproxy.render.resilience_defaults import Resilience
from lb.haproxy.render.template_use import Variables
from lb.haproxy.render.values import acl_lines
from lb.haproxy.render.waiting import DEFAULTS_LINES, Waiting, frontend_rules
from lb.policy.plan import Backend, Plan, Server

_OWN_LOG_LINE = re.compile(r"^\s*log\s+(?!global)|log-(format|level|separate)|option\s+(\w+log|logasap)\b")
"""Matches a line that adds a log target, or changes the level or the format of requests."""


class HostFacts(Struct, frozen=True):
    """What gossip-lb has found on this host for a `RenderConfig`."""

    ipv6_ports: frozenset[int] = frozenset()  # the ports on which ``:PORT`` can include IPv6
    pages: Mapping[str, str] = {}  # the `page_arguments` of each page, by the path of its file
    reads_log: bool = True  # whether HAProxy's output passes through gossip-lb or the image's filter


class Additions(Struct, frozen=True):
    """The lines that depend on the template's other lines, by backend. Empty in the probe and the draft."""

    resilience: Mapping[str, Resilience] = {}  # for each backend that the template prints
    waiting: Mapping[str, Waiting] = {}
    lines_above_listener: int = 0  # where to splice in the section in which requests wait


class TemplateVariables(Struct, frozen=True):
    """Turns the settings into the variables for the template with this `text`."""

    config: RenderConfig
    host: HostFacts
    text: str
    is_built_in: bool

    def of(self, plan: Plan, additions: Additions) -> Variables:
        """Return the variables for one rendering of `plan`."""
        config = self.config.effective
        tables = (config.settings_of(backend.name) for backend in plan.backends)
        cookies = Counter(table.sticky_cookie or table.page_cookie or "" for table in tables)
        shared_cookies = {cookie for cookie, count in cookies.items() if count > 1}
        backends = {b.name: self._backend(b, shared_cookies, additions) for b in plan.backends}
        services = [name for name in backends if config.settings_of(name).is_tcp]
        wanted_names = [*(frontend.name for frontend in config.frontends), *services, "stats"]
        *names, stats_name = _frontend_names(wanted_names, backends.keys())
        uses_map = not routes.has_restricted_socket("\n".join((self.text, *config.global_lines)))
        lookup = routes.route_lookup(config.routes) if uses_map else routes.linear_lookup(config.routes)
        frontends = [self._frontend(frontend, names.pop(0), lookup) for frontend in config.frontends]
        tcp_services = [{**backends[name], "frontend": names.pop(0)} for name in services]
        defaults_lines = (*(DEFAULTS_LINES if additions.waiting else ()), *config.defaults_lines)
        log_lines = _log_lines(config, self.host)
        return {
            "config": {**to_builtins(config), "frontends": frontends, "defaults_lines": defaults_lines},
            "global_defaults": tuple(_global_defaults(config)),
            "discards_request_log": _discards_request_log(config),
            "log_lines": log_lines,
            "host_capture": HOST_CAPTURE if HOST_SAMPLE in "".join((*log_lines, *defaults_lines)) else "",
            "error_page": self.host.pages.get(config.error_page_503, ""),
            "stats_name": stats_name,
            "no_route": routes.NO_ROUTE,
            "route_rules": routes.route_rules(config.routes),
            "route_lookup": lookup,
            "route_table": routes.route_table(config.routes) if uses_map else (),
            "backends": [backends[name] for name in backends if name not in services],
            "tcp_services": tcp_services,
            "digest": BLANK_DIGEST,
            "backends_digest": plan.digest,
        }

    def _backend(self, backend: Backend, shared_cookies: Set[str], additions: Additions) -> Variables:
        settings = self.config.settings_of(backend.name)
        waiting = additions.waiting.get(backend.name, Waiting())
        resilience = additions.resilience.get(backend.name, Resilience())
        is_drafted = backend.name in additions.resilience
        rules, last_rules = [], []
        if settings.maintenance:
            path = settings.maintenance_page or self.config.error_page_503
            rules.append("# maintenance: respond without a server.")
            page = self.host.pages.get(path, backend_rules.DEFAULT_MAINTENANCE_PAGE)
            rules.append(f"http-request return status 503 {page}")
        # A browser has one cookie of each name, so backends with the same name would overwrite it.
        cookie = settings.sticky_cookie or settings.page_cookie or ""
        own_cookie = f"{cookie}_{backend.name}" if cookie in shared_cookies else cookie
        if settings.sticky_cookie:
            rules += backend_rules.cookie_rules(cookie, own_cookie)
            last_rules.append(backend_rules.named_server_rule(own_cookie))
        elif settings.page_cookie and is_drafted:  # in the draft, these rules would count as the operator's
            rules += (*page_rules(own_cookie), *resilience.page_cookie_lines)
            last_rules.append(PAGE_SERVER_RULE)
        if resilience.cookie_rules:
            rules.append(
                "# If an old worker reroutes a client (see use-server), an old date renews the cookie."
            )
        rules += resilience.cookie_rules
        # A request that has waited skips the later rules, which it has passed already.
        rules += (*waiting.lines, *auth_rules(backend.name, settings.basic_auth, settings.basic_auth_paths))
        cookie_sample = PAGE_SERVER if PAGE_SERVER_RULE in last_rules else resilience.cookie
        return {
            **{key: getattr(settings, key) for key in (*settings.__struct_fields__, "timeouts", "is_tcp")},
            "name": backend.name,
            "binds": tuple(with_ipv6(settings.tcp_listen or (), self.host.ipv6_ports)),
            "check_rules": tuple(backend_rules.check_rules(settings)),
            "tolerance": resilience.tolerance,
            "marks_down": resilience.marks_down,
            "affinity_lines": list(resilience.affinity_lines),
            "rules": rules,
            "use_server": use_server_rule(
                backend.name, cookie_sample, relies_on_retry=resilience.relies_on_retry
            ),
            "has_own_use_server": any("use-server" in line for line in settings.lines),
            "cookie_server_rules": last_rules,
            "servers": tuple(map(_server_variables, backend.servers)),
        }

    def _frontend(self, frontend: Frontend, name: str, lookup: Sequence[str]) -> Variables:
        config, binds = self.config, frontend.binds
        has_forwardfor = any(line.split()[:2] == ["option", "forwardfor"] for line in config.defaults_lines)
        is_edge = config.https is not None
        https = config.https if frontend == config.frontends[0] else None
        # A custom template may add TLS listeners.
        is_plain = not (is_edge or any(map(has_tls, binds))) and self.is_built_in
        rules = [
            *_proxy_protocol_rules(config.proxy_protocol_from),
            *(https.early_rules() if https else ()),
            "# Tell the servers the client's address and scheme.",
            *forwarding_rules(
                config.trusted_proxies, is_edge=is_edge, has_forwardfor=has_forwardfor, is_plain=is_plain
            ),
            *frontend_rules(config.longest_wait, config.timeout_client),
        ]
        if https is not None:
            binds += https.binds
            rules.append("# HTTPS: certificate challenges and redirects.")
            rules += routes.plain_http_redirects(lookup)
            rules += https.rules()
        binds = tuple(with_ipv6(binds, self.host.ipv6_ports))
        return {"name": name, "binds": binds, "backend": frontend.backend, "rules": tuple(rules)}


def _server_variables(server: Server) -> Variables:
    return {"name": server.name, "address": server.address, "id": server.id, "weight": server.weight}


def _global_defaults(config: RenderConfig) -> Iterator[str]:
    """Yield the lines of ``global`` that depend on other settings. The operator's lines follow them."""
    keywords = {line.split()[0] for line in config.global_lines}
    if keywords.isdisjoint(("maxconn", "ulimit-n", "fd-hard-limit")):
        yield "# HAProxy sizes its tables by the descriptor limit, which can be a billion in a container."
        yield "fd-hard-limit 1048576"
    if config.https is not None or any(has_tls(bind) for _, bind in config.binds(())):
        yield "# HTTPS: allow only ciphers with forward secrecy."
        yield "ssl-default-bind-ciphers ECDHE+AESGCM:ECDHE+CHACHA20:ECDHE+AES"
    if config.is_set("close_spread_time"):
        yield f"close-spread-time {config.close_spread_time}"
    if config.has_waits:
        yield from wait_for_server.global_lines(config.directory, keywords)


def _discards_request_log(config: RenderConfig) -> bool:
    """Return whether the only log target is the default, whose level discards successful requests."""
    lines = [*config.global_lines, *config.defaults_lines]
    lines += [line for settings in config.backend.values() for line in settings.lines]
    return config.log == DEFAULTS.log and not any(map(_OWN_LOG_LINE.search, lines))


def _log_lines(config: RenderConfig, host: HostFacts) -> tuple[str, ...]:
    """Return the lines that choose the format of the request log. HAProxy warns about a second format."""
    if host.reads_log and _discards_request_log(config):
        return LOG_LINES
    has_format = any(line.split()[0] == "log-format" for line in config.defaults_lines)
    return () if has_format else ("option httplog",)


def _proxy_protocol_rules(networks: Sequence[str]) -> Iterator[str]:
    """Yield the lines that expect a PROXY header from `networks`. Other peers cannot forge an address."""
    if networks:
        yield from acl_lines("proxy_protocol_peer src", networks)
        yield "tcp-request connection expect-proxy layer4 if proxy_protocol_peer"


def _frontend_names(names: Sequence[str], backends: Set[str]) -> Iterator[str]:
    """Yield the frontend `names`, adding a suffix to any name that a backend also has.

    HAProxy 3.3 rejects a frontend and a backend with the same name.
    """
    taken = {*names, *backends}
    for name in names:
        unique = name
        while name in backends and unique in taken:
            unique += "-in"
        taken.add(unique)
        yield unique
