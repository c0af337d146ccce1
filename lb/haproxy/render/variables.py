"""The variables that a template gets. `lb.haproxy.render.renderer` explains the passes that use them."""

import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence, Set

from msgspec import Struct, to_builtins

from lb.haproxy.backend.assemble import BackendLines, Features, assemble, default_server_lines
from lb.haproxy.backend.choices import read_draft
from lb.haproxy.backend.defaults import option_words
from lb.haproxy.backend.modes import Mode
from lb.haproxy.backend.tuning import Tuning, decide
from lb.haproxy.backend.waiting import script
from lb.haproxy.backend.waiting.plan import DEFAULTS_LINES, Waiting, frontend_rules
from lb.haproxy.config.maxconn import LOW_MAXCONN_LINE
from lb.haproxy.config.pages import page_arguments
from lb.haproxy.config.parser import BLANK_DIGEST, Section, split_words
from lb.haproxy.config.proxy import CheckRequest, Proxy
from lb.haproxy.process.failed_requests import HOST_CAPTURE, HOST_SAMPLE, LOG_LINES
from lb.haproxy.render import routes
from lb.haproxy.render.basic_auth import auth_rules
from lb.haproxy.render.binds import has_tls, with_ipv6
from lb.haproxy.render.forwarded_headers import EarlierRules, forwarding_rules
from lb.haproxy.render.render_config import DEFAULTS, Frontend, RenderConfig
from lb.haproxy.render.template_use import Variables
from lb.haproxy.render.values import acl_lines
from lb.policy.plan import Backend, Plan, Server

DEFAULT_MAINTENANCE_PAGE = page_arguments(
    "<!DOCTYPE html>\n<title>Down for maintenance</title>\n<h1>Down for maintenance</h1>\n"
    "<p>Please try again later.</p>\n",
    "built-in",
)
_OWN_LOG_LINE = re.compile(r"^\s*log\s+(?!global)|log-(format|level|separate)|option\s+(\w+log|logasap)\b")
"""Matches a line that adds a log target, or changes the level or the format of requests."""

SLOW_READER_TIMEOUT = "2m"
"""The default ``timeout client`` for HTTP. It lets an audio player keep reading at 12 kB/s."""


class HostFacts(Struct, frozen=True):
    """What gossip-lb has found on this host for a `RenderConfig`."""

    ipv6_ports: frozenset[int] = frozenset()  # the ports on which ``:PORT`` can include IPv6
    pages: Mapping[str, str] = {}  # the `page_arguments` of each page, by the path of its file
    reads_log: bool = True  # whether HAProxy's output passes through gossip-lb or the image's filter
    has_lua: bool = False  # whether HAProxy is known to be able to load the script that holds requests
    other_sections: tuple[Section, ...] = ()  # of the other files that HAProxy loads
    has_low_maxconn: bool = False  # whether HAProxy runs with at most `LOW_MAXCONN`, or is expected to


class Additions(Struct, frozen=True):
    """The lines that depend on the template's other lines, by backend. Empty in the probe and the draft."""

    backends: Mapping[str, BackendLines] = {}
    waiting: Mapping[str, Waiting] = {}
    earlier_rules: Mapping[str, EarlierRules] = {}  # by frontend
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
        lines = additions.backends or self.backend_lines(plan, {}, {})
        backends = {backend.name: self._backend(backend, lines[backend.name]) for backend in plan.backends}
        services = [name for name in backends if config.settings_of(name).is_tcp]
        wanted_names = [*(frontend.name for frontend in config.frontends), *services, "stats"]
        *names, stats_name = _frontend_names(wanted_names, backends.keys())
        uses_map = not routes.has_restricted_socket("\n".join((self.text, *config.global_lines)))
        lookup = routes.route_lookup(config.routes) if uses_map else routes.linear_lookup(config.routes)
        frontends = [
            self._frontend(frontend, names.pop(0), lookup, additions) for frontend in config.frontends
        ]
        tcp_services = [{**backends[name], "frontend": names.pop(0)} for name in services]
        defaults_lines = (
            *(DEFAULTS_LINES if additions.waiting and config.has_waits else ()),
            *config.defaults_lines,
        )
        log_lines = _log_lines(config, self.host)
        return {
            "config": {**to_builtins(config), "frontends": frontends, "defaults_lines": defaults_lines},
            "global_defaults": tuple(_global_defaults(config, self.host, additions)),
            "discards_request_log": _discards_request_log(config),
            "log_lines": log_lines,
            "host_capture": HOST_CAPTURE if HOST_SAMPLE in "".join((*log_lines, *defaults_lines)) else "",
            "error_page": self.host.pages.get(config.error_page_503, ""),
            "slow_reader_timeout": "" if config.is_set("timeout_client") else SLOW_READER_TIMEOUT,
            "stats_name": stats_name,
            "no_route": routes.NO_ROUTE,
            "route_lookup": lookup,
            "route_table": routes.route_table(config.routes) if uses_map else (),
            "backends": [backends[name] for name in backends if name not in services],
            "tcp_services": tcp_services,
            "digest": BLANK_DIGEST,
            "backends_digest": plan.digest,
        }

    def backend_lines(
        self, plan: Plan, draft: Mapping[str, Proxy], waiting: Mapping[str, Waiting]
    ) -> dict[str, BackendLines]:
        """Return the lines for each backend of `plan`. `draft` has the backends that the template prints."""
        tables = {backend.name: self.config.settings_of(backend.name) for backend in plan.backends}
        cookies = Counter(table.sticky_cookie or table.page_cookie for table in tables.values())
        lines = {}
        for name, table in tables.items():
            proxy, wait = draft.get(name), waiting.get(name, Waiting())
            page = self.host.pages.get(table.maintenance_page or self.config.error_page_503)
            features = Features(
                maintenance_page=(page or DEFAULT_MAINTENANCE_PAGE) if table.maintenance else "",
                sticky_cookie=table.sticky_cookie or "",
                # In the draft, the rules of a page cookie would count as the operator's.
                page_cookie=(table.page_cookie or "") if proxy else "",
                # A browser has one cookie of each name, so backends with the same name would overwrite it.
                cookie_suffix=f"_{name}" if cookies[table.sticky_cookie or table.page_cookie] > 1 else "",
                wait_lines=wait.lines,
                auth_rules=tuple(auth_rules(name, table.basic_auth, table.basic_auth_paths)),
            )
            tuning = self._tuning(proxy, wait) if proxy else Tuning()
            lines[name] = assemble(name, proxy, tuning, features)
        return lines

    def _tuning(self, draft: Proxy, waiting: Waiting) -> Tuning:
        config, name = self.config, draft.section.name
        table = config.settings_of(name)
        own_lines = table.lines if table.is_tcp else (*config.defaults_lines, *table.lines)
        choices = read_draft(draft, own_lines, config.timeout_connect)
        settings = config.tuning_settings(name, wait_replaces_retries=waiting.replaces_retries)
        return decide(choices, settings, Mode.GENERATED)

    def _backend(self, backend: Backend, lines: BackendLines) -> Variables:
        settings = self.config.settings_of(backend.name)
        return {
            **{key: getattr(settings, key) for key in (*settings.__struct_fields__, "timeouts", "is_tcp")},
            "name": backend.name,
            "binds": tuple(with_ipv6(settings.tcp_listen or (), self.host.ipv6_ports)),
            "check_rules": tuple(_check_rules(settings.check_request)),
            "tolerance": " ".join(option_words(lines.tuning.tolerance)),
            "marks_down": lines.tuning.marks_down,
            "affinity_lines": [*lines.options, *default_server_lines(*lines.tuning.checks)],
            "rules": list(lines.rules),
            "use_server": lines.old_worker_rule,
            "has_own_use_server": any(split_words(line)[0] == "use-server" for line in settings.lines),
            "cookie_server_rules": list(lines.cookie_server_rules),
            "servers": tuple(map(_server_variables, backend.servers)),
        }

    def _frontend(
        self, frontend: Frontend, name: str, lookup: Sequence[str], additions: Additions
    ) -> Variables:
        config, binds = self.config, frontend.binds
        has_forwardfor = any(line.split()[:2] == ["option", "forwardfor"] for line in config.defaults_lines)
        has_https = config.https is not None
        https = config.https if frontend == config.frontends[0] else None
        # A custom template may add TLS listeners.
        is_plain = not (has_https or any(map(has_tls, binds))) and self.is_built_in
        rules = [
            *_proxy_protocol_rules(config.proxy_protocol_from),
            *(https.early_rules() if https else ()),
            *forwarding_rules(
                config.trusted_proxies,
                additions.earlier_rules.get(name, EarlierRules()),
                has_https=has_https,
                has_forwardfor=has_forwardfor,
                is_plain=is_plain,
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


def _check_rules(request: CheckRequest) -> Iterator[str]:
    """Yield the lines that make the health check look like a client's request."""
    if request.headers:
        version = "" if request.host is None else " ver HTTP/1.1"
        yield f"http-check send{version}{''.join(f' hdr {name} {value}' for name, value in request.headers)}"


def _server_variables(server: Server) -> Variables:
    return {"name": server.name, "address": server.address, "id": server.id, "weight": server.weight}


def _global_defaults(config: RenderConfig, host: HostFacts, additions: Additions) -> Iterator[str]:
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
    if additions.waiting:
        yield from script.global_lines(config.directory, keywords)
    if host.has_low_maxconn and any(each.is_default for each in additions.waiting.values()):
        yield "# HAProxy has few file descriptors, so requests wait only once the health checks have failed."
        yield LOW_MAXCONN_LINE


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
