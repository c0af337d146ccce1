"""Notes for the operator about a configuration: what gossip-lb adds, and what should be improved."""

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import NamedTuple

from gossip.errors import ConfigError
from lb.haproxy.backend.traits import marks_down_on_error
from lb.haproxy.config.managed_block import STATE_KEYWORDS
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.config.parser import sections, unquoted
from lb.haproxy.config.proxy import Proxy
from lb.haproxy.config.user_config import UserConfig
from lb.haproxy.render.managed_block_renderer import IDLE_CLOSE, ManagedBlockRenderer
from lb.haproxy.render.own_servers import own_server_notes
from lb.haproxy.render.renderer import ConfigRenderer
from lb.policy.plan import Plan

_APPLICATION_CHECK = re.compile(r"(http|tcp|external)-check .*|option \S+(chk|-check)")
_OTHER_CHECKS = frozenset(("agent-check", "layer7", "no-check"))
"""Server keywords which show that the operator has chosen another way to detect unhealthy servers."""
_ANY_PAGE = "a page that every healthy server answers with 200"
_IF_HOST = "if the application accepts only its own host names"
_SPREAD = "close-spread-time"


class CheckAdvice(NamedTuple):
    """How to correct a health check. ``{table}`` stands for the backend's table in the settings."""

    only_tcp: str
    redirected: str
    failing: tuple[str, ...] = ()
    not_http: tuple[str, ...] = ()


FILE_ADVICE = CheckAdvice(
    only_tcp=f"add 'option httpchk GET PATH' for {_ANY_PAGE}, and 'http-check send hdr Host NAME' {_IF_HOST}",
    redirected="add 'hdr X-Forwarded-Proto https' to 'http-check send'",
)
SETTINGS_ADVICE = CheckAdvice(
    only_tcp=f"in [lb.backend.NAME], set health_check to the path of {_ANY_PAGE}, and health_check_host "
    f"{_IF_HOST}; then run 'gossip-lb check' to try the check before you reload",
    redirected="set health_check_https = true in {table}",
    failing=(
        "with this check, every request gets status 503: correct health_check in {table}",
        f"{_IF_HOST}, as Django does, set health_check_host there",
    ),
    not_http=('if the application does not speak HTTP/1, as with gRPC, set health_check = "" there',),
)


def advise(renderer: ManagedBlockRenderer) -> tuple[str, ...]:
    """Return notes about each managed backend, and about settings that make reloads drop requests."""
    notes = [note for name in renderer.protections for note in _backend_notes(renderer, name)]
    return (*notes, *_reload_notes(renderer))


def health_check_note(proxies: Mapping[str, Proxy], plan: Plan, advice: CheckAdvice) -> str:
    """Return a note that names the HTTP backends of `plan` with only a TCP health check, or ""."""
    found = [b.name for b in plan.backends if b.name in proxies and _has_only_tcp_check(proxies[b.name])]
    return f"no HTTP check in backend {', '.join(found)}: {advice.only_tcp}" if found else ""


def rendered_backends(renderer: ConfigRenderer, plan: Plan) -> Mapping[str, Proxy]:
    """Return the backends that a template renders for `plan`, or none if they are in ``.if`` blocks."""
    file = UserConfig(renderer.render(plan.emptied()))
    try:
        return {name: file.proxy(name) for name in file.backends}
    except ConfigError:
        return {}


def waiting_notes(renderer: ConfigRenderer, plan: Plan) -> Iterator[str]:
    """Yield a note for each backend of `plan` in which `wait_for_server` covers only some requests."""
    proxies = parse_config(renderer.render(plan)).proxies
    for name, waiting in renderer.waiting_in(plan).items():
        if waiting.limitation:
            yield f"wait_for_server in backend {name}: {waiting.limitation}"
        elif waiting.uses_listener and not waiting.is_default and not marks_down_on_error(proxies[name]):
            limitation = "with your default-server options, requests fail until crashed servers are DOWN"
            yield f"wait_for_server in backend {name}: {limitation}"


def stick_table_note(file: UserConfig) -> str:
    """Return a note if an old worker would serve requests after it has emptied a stick table, or ""."""
    lingering = [str(proxy.section) for proxy in file.clients() if proxy.has_option(*IDLE_CLOSE[1:])]
    if not lingering or not file.hands_over_stick_table:
        return ""
    return (
        f"{', '.join(lingering)}: after a reload, a kept-alive request can ignore the stick table: "
        f"set 'no {' '.join(IDLE_CLOSE)}'"
    )


def ring_notes(contents: Iterable[bytes]) -> tuple[str, ...]:
    """Return a note for each ring backing file, which HAProxy renames when it validates a configuration."""
    return tuple(
        f"{section}: from HAProxy 2.8, each validation, which gossip-lb runs before a change, moves "
        f"{unquoted(line.words[1])} to {unquoted(line.words[1])}.bak: copy that file before you need it"
        for content in contents
        for section in sections(content)
        for line in section.lines
        if section.keyword == "ring" and line.words[0] == "backing-file" and len(line.words) > 1
    )


def _has_only_tcp_check(proxy: Proxy) -> bool:
    has_other_check = not _OTHER_CHECKS.isdisjoint(proxy.default_options)
    starts = (" ".join(line.words[:2]) for line in proxy.effective_lines)
    has_application_check = any(map(_APPLICATION_CHECK.fullmatch, starts))
    return proxy.is_http and not has_application_check and not has_other_check


def _backend_notes(renderer: ManagedBlockRenderer, name: str) -> Iterator[str]:
    protection = renderer.protections[name]
    yield f"backend {name} gets: {'; '.join((*protection.rules, *protection.lines))}"
    if protection.kept:
        yield f"backend {name} keeps your {'; '.join(protection.kept)}"
    yield from (f"backend {name}: {limitation}" for limitation in protection.lacks)
    if state_line := renderer.proxies[name].find(STATE_KEYWORDS[0]):
        tokens = " ".join(state_line.words)
        yield f"{state_line.location}: '{tokens}' is overridden: gossip-lb saves this backend's states"
    yield from own_server_notes(renderer.proxies[name])


def _reload_notes(renderer: ManagedBlockRenderer) -> Iterator[str]:
    file = renderer.file
    for proxy in renderer.closing_on_response:
        yield f"{proxy.section} gets: {' '.join(IDLE_CLOSE)}"
    for line in file.global_lines():
        if line.words[0] == _SPREAD:
            yield f"{line.location}: {_SPREAD} lets reloads close connections in use: remove it"
    if file.is_strict:
        yield (
            "zero-warning: reloads forget which servers are down, because haproxy would warn about them: "
            "remove this setting to preserve server states"
        )
    others = (proxy for proxy in file.clients() if proxy not in renderer.closing_on_response)
    exposed = [str(proxy.section) for proxy in others if not proxy.has_option(*IDLE_CLOSE[1:])]
    if exposed and not file.hands_over_stick_table:
        yield (
            f"{', '.join(exposed)}: a client that reuses an idle connection after a reload loses a request: "
            f"add '{' '.join(IDLE_CLOSE)}'"
        )
