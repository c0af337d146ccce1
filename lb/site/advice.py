"""Finds settings that work, but probably not as the operator intended.

``gossip-lb check`` and a reload both print these warnings.
"""

from collections.abc import Iterator, Mapping, Sequence

from lb.haproxy.config.parsed_config import ParsedConfig, parse_config
from lb.haproxy.config.parser import server_options
from lb.haproxy.config.proxy import Proxy
from lb.haproxy.config.user_config import UserConfig
from lb.haproxy.render.lint import stick_table_note, waiting_notes
from lb.haproxy.render.routes import ALL, parse_route_table, unrouted_paths, unrouted_redirect_hosts
from lb.haproxy.render.template_check import sample
from lb.site.model import Site
from lb.site.verify import Finding, check_certificates
from lb.status.backends import named


def advise(site: Site) -> Iterator[Finding]:
    """Yield the warnings about the routes and backends of `site`."""
    plan = sample(site.plan)
    yield from _check_routes(site.settings.routes)
    yield from _check_protected_paths(site)
    yield from _check_redirect_hosts(site)
    yield from _check_cookie_names(site)
    rendered = parse_config(site.renderer.render(plan))
    yield from _check_protocols(rendered, site.settings.backends)
    yield from _check_server_names(rendered)
    if note := stick_table_note(UserConfig(rendered.content, site.files)):
        yield Finding(note, is_warning=True)
    yield from (Finding(note, is_warning=True) for note in waiting_notes(site.renderer, plan))


def advice_lines(site: Site) -> list[str]:
    """Return one line for each warning about the routes, backends and certificates of `site`."""
    findings = list(advise(site))
    if site.certificates is not None:
        findings += check_certificates(site.settings, site.certificates)
    return ["; ".join((each.what, *each.notes)) for each in findings if each.is_warning]


def _check_routes(table: Mapping[str, str]) -> Iterator[Finding]:
    """Yield a warning for each path route whose requests reach another backend on a more specific host.

    Such a route does not apply to that host, because the host's own routes take precedence.
    """
    hosts: dict[str, dict[str, str]] = {}
    for route, backend in parse_route_table(table).items():
        host, slash, path = route.partition("/")
        hosts.setdefault(host, {})[slash + path] = backend
    for wildcard in (host for host in hosts if host.startswith(ALL)):
        covered = [host for host in hosts if host != wildcard and host.endswith(wildcard.removeprefix(ALL))]
        for path, backend in hosts[wildcard].items():
            if hiding := [host for host in covered if _hides(hosts[host], path, backend)]:
                route = path if wildcard == ALL else wildcard + path
                what = f"the route {route} does not apply to {named(hiding)}: a host's own routes come first"
                advice = f'add the route "{hiding[0]}{path}" with the backend that should get these requests'
                yield Finding(what, notes=(advice,), is_warning=True)


def _hides(backends_by_path: Mapping[str, str], path: str, backend: str) -> bool:
    """Return whether one host's routes send `path` to another backend, although they do not name `path`."""
    matching = [own for own in backends_by_path if f"{path}/".startswith(f"{own}/")]
    if not path or not matching or path in matching:
        return False
    return backends_by_path[max(matching, key=len)] != backend


def _check_protected_paths(site: Site) -> Iterator[Finding]:
    routes = site.settings.routes
    for name, table in site.settings.backend.items():
        if not (routes and table.basic_auth_paths):
            continue
        for path in unrouted_paths(routes, name, table.basic_auth_paths):
            what = f"the password of backend {name} does not protect {path}: no route leads that path there"
            advice = "write basic_auth_paths as clients send them, in the backend that gets those requests"
            yield Finding(what, notes=(advice,), is_warning=True)


def _check_redirect_hosts(site: Site) -> Iterator[Finding]:
    if not site.settings.acme_email or site.certificates is None:
        return
    for host in sorted(set(unrouted_redirect_hosts(site.settings.routes))):
        if not site.certificates.found.covers(host):
            what = f"a redirect leads to {host}, which has no route of its own and so gets no certificate"
            yield Finding(what, notes=(f'if this site serves it, add the route "{host}"',), is_warning=True)


def _check_cookie_names(site: Site) -> Iterator[Finding]:
    """Warn about a cookie whose name PHP applications confuse with a common parameter."""
    render = site.settings.render
    for name in site.settings.backends:
        table = render.settings_of(name)
        if "page" in (table.page_cookie, table.sticky_cookie):
            what = f'the cookie "page" of backend {name} can override the parameter "page" in PHP'
            yield Finding(what, notes=('rename the cookie to "gossip_page"',), is_warning=True)


def _check_protocols(rendered: ParsedConfig, backends: Sequence[str]) -> Iterator[Finding]:
    """Warn about each backend that has an HTTP health check although it may be a gRPC service."""
    for name in backends:
        proxy = rendered.proxies.get(name)
        if proxy is not None and proxy.check_request is not None and _may_be_grpc(proxy):
            advice = f'for gRPC, set health_check = "" in [lb.backend.{name}], or remove "option httpchk"'
            what = f"backend {name} speaks only HTTP/2 and has an HTTP health check, which gRPC servers fail"
            yield Finding(what, notes=(advice,), is_warning=True)


def _may_be_grpc(proxy: Proxy) -> bool:
    options = proxy.default_options
    has_own_check = proxy.find("http-check", "expect") is not None or "port" in options
    return "h2" in options and not has_own_check


def _check_server_names(rendered: ParsedConfig) -> Iterator[Finding]:
    """Warn about each backend whose ``verifyhost`` newer versions of HAProxy ignore (HAProxy issue 3452)."""
    hosts: dict[str, str] = {}
    for name, server in rendered.servers.items():
        options = server_options((*rendered.proxies[name.backend].default_options, *server.options))
        verifies_host = "verifyhost" in options and options.get("verify") != "none"
        if verifies_host and options.keys().isdisjoint(("sni", "no-sni-auto")):
            hosts[name.backend] = options["verifyhost"]
    for backend, host in hosts.items():
        what = f"backend {backend}: from 3.3, HAProxy ignores verifyhost without sni, so requests can fail"
        advice = f"add 'sni str({host}) check-sni {host}' after verifyhost"
        yield Finding(what, notes=(advice,), is_warning=True)
