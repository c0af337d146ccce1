"""Advice for replacing the operator's own ``server`` lines of a backend with members. No I/O."""

from collections.abc import Iterator, Mapping, Sequence

from lb.haproxy.backend.choices import affinity_of
from lb.haproxy.config.parser import Line, server_options
from lb.haproxy.config.proxy import Proxy
from lb.policy.traffic.inputs import Affinity

_INDIVIDUAL = ("addr", "backup", "cookie", "disabled", "enabled", "guid", "id", "redir", "track")
"""Options that describe one server."""
_FOR_HOST_NAMES = ("init-addr", "resolve-net", "resolve-opts", "resolve-prefer", "resolvers")
"""Options that members do not need, because their servers have IP addresses."""
_NOT_SHARED = frozenset((*_INDIVIDUAL, *_FOR_HOST_NAMES, "check", "no-check"))


def own_server_notes(proxy: Proxy) -> Iterator[str]:
    """Yield the steps by which members replace the ``server`` lines of `proxy`, in their order."""
    lines = [line for line in proxy.section.lines if line.words[0] == "server"]
    yield from _option_notes(proxy, lines)
    for line in lines:
        yield (
            f"line {line.number}: '{' '.join(line.words[:3])}' stays even when that server leaves: "
            "remove the line if a member announces the address"
        )
    if lines and (reason := _why_sessions_move(proxy, lines)):
        yield f"backend {proxy.section.name}: removing a server line can move its sessions, because {reason}"


def _option_notes(proxy: Proxy, lines: Sequence[Line]) -> Iterator[str]:
    """Yield notes about the options of `lines` that the servers of members would lack."""
    defaults = server_options(proxy.default_options)
    written = [server_options(line.words[3:]) for line in lines]
    # A backup server is often another application, such as a maintenance page.
    servers = [{**defaults, **options} for options in written if "backup" not in options]
    shared: dict[str, str] = {}
    differing: list[str] = []
    for name in dict.fromkeys(name for options in servers for name in options if name not in _NOT_SHARED):
        values = {options.get(name) for options in servers}
        if len(values) > 1:
            differing.append(name)
        elif values != {defaults.get(name)}:
            shared[name] = servers[0][name]
    if shared:
        yield (
            f"backend {proxy.section.name}: new servers will lack the options of your server lines: "
            f"add 'default-server {_format(shared)}' below line {lines[-1].number}"
        )
    if differing:
        yield (
            f"backend {proxy.section.name}: your server lines differ in {', '.join(differing)}: "
            "if new servers need such an option, put it on a default-server line"
        )


def _format(options: Mapping[str, str]) -> str:
    return " ".join(f"{name} {value}".rstrip() for name, value in options.items())


def _why_sessions_move(proxy: Proxy, lines: Sequence[Line]) -> str:
    """Return why a client may get another server once members replace `lines`, or ""."""
    if affinity_of(proxy) is Affinity.HASH:
        return "the hash depends on the servers' IDs, and a member gets a new ID"
    if proxy.find("cookie") and any("cookie" in server_options(line.words[3:]) for line in lines):
        return "a member's cookie value is its node name: to keep them, name each member as its cookie"
    if proxy.find("stick"):
        return "the stick table names the old server"
    return ""
