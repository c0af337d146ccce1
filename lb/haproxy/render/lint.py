"""What a person should know about his file before it gets servers: what is added, and what to improve."""

from collections.abc import Iterable, Iterator

from gossip.errors import ConfigError
from lb.haproxy.config.managed_block import STATE_KEYWORDS
from lb.haproxy.config.parser import sections, unquoted
from lb.haproxy.config.user_config import Proxy, UserConfig
from lb.haproxy.render.managed_block_renderer import MarkedRenderer
from lb.haproxy.render.renderer import ConfigRenderer
from lb.haproxy.render.resilience_defaults import asks_application
from lb.policy.plan import Plan

_OTHER_CHECKS = frozenset(("agent-check", "layer7", "no-check"))
"""Words about servers whose owner has decided how he learns that one is sick."""
_ANY_PAGE = "a page that every healthy server answers with 200"
_SPREAD = "close-spread-time"
_IDLE_CLOSE = ("option", "idle-close-on-response")


def advise(renderer: MarkedRenderer) -> tuple[str, ...]:
    """Return notes about each backend that gets servers, and about requests that reloads lose elsewhere."""
    notes = [note for name in renderer.protections for note in _about_backend(renderer, name)]
    return (*notes, *_about_reloads(renderer.file))


def about_checks(renderer: ConfigRenderer, plan: Plan) -> str:
    """Return a note about the HTTP backends of `plan` whose servers are well while their ports are open."""
    if isinstance(renderer, MarkedRenderer):
        proxies, do = renderer.proxies, f"add 'option httpchk GET PATH' for {_ANY_PAGE}"
    else:
        file = UserConfig(renderer.render(plan.emptied()).content)
        try:
            proxies = {name: file.proxy(name) for name in file.backends}
        except ConfigError:  # a template may have backends in .if blocks; a person's file may not
            return ""
        do = f"set --health-check or GOSSIP_LB_HEALTH_CHECK to 'GET PATH' for {_ANY_PAGE}"
    found = [b.name for b in plan.backends if b.name in proxies and _is_port_enough(proxies[b.name])]
    return f"no HTTP check in backend {', '.join(found)}: {do}" if found else ""


def about_rings(contents: Iterable[bytes]) -> tuple[str, ...]:
    """Return notes about files that HAProxy moves whenever it judges a configuration."""
    return tuple(
        f"{section}: from HAProxy 2.8, every check of the configuration, also ours before each change, moves "
        f"{unquoted(line.words[1])} to {unquoted(line.words[1])}.bak: copy that file before you need it"
        for content in contents
        for section in sections(content)
        for line in section.lines
        if section.keyword == "ring" and line.words[0] == "backing-file" and len(line.words) > 1
    )


def _is_port_enough(proxy: Proxy) -> bool:
    said = {word for line in proxy.said if line.words[0] == "default-server" for word in line.words}
    has_other_way = not _OTHER_CHECKS.isdisjoint(said)
    return proxy.is_http and not asks_application(proxy) and not has_other_way


def _about_backend(renderer: MarkedRenderer, name: str) -> Iterator[str]:
    protection = renderer.protections[name]
    yield f"backend {name} gets: {'; '.join((*protection.rules, *protection.lines))}"
    if protection.kept:
        yield f"backend {name} keeps its owner's {'; '.join(protection.kept)}"
    yield from (f"backend {name}: {lack}" for lack in protection.lacks)
    if own := renderer.proxies[name].find(STATE_KEYWORDS[0]):
        said = " ".join(own.words)
        yield f"{own.place}: '{said}' counts only elsewhere: gossip-lb keeps this backend's states"
    for line in renderer.proxies[name].section.lines:
        if line.words[0] == "server":
            yield (
                f"line {line.number}: '{' '.join(line.words[:3])}' stays, also when that server leaves: "
                "remove the line if a member announces the address"
            )


def _about_reloads(file: UserConfig) -> Iterator[str]:
    for line in file.global_lines():
        if line.words[0] == _SPREAD:
            yield f"{line.place}: {_SPREAD} lets reloads close connections in use: remove it"
    if file.is_strict:
        yield (
            "zero-warning: each reload forgets which servers are down, as haproxy would warn about them: "
            "remove it to keep that"
        )
    exposed = [str(section) for section in file.clients() if not file.says(section, *_IDLE_CLOSE)]
    if exposed:
        yield (
            f"{', '.join(exposed)}: a client that reuses an idle connection after a reload loses a request: "
            f"add '{' '.join(_IDLE_CLOSE)}'"
        )
