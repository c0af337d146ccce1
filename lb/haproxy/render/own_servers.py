"""What members take from the operator's own ``server`` lines, and advice for replacing those lines. No I/O.

A member's server *inherits* the options that those lines share, unless the operator's ``default-server`` has
decided about the option. The managed block has them on a marked ``default-server`` line. The options of the
*transport* say how HAProxy talks to a server. They stay on that line when the operator's last line is gone.
"""

import re
from collections.abc import Iterator, Mapping, Sequence

from lb.haproxy.backend.choices import affinity_of
from lb.haproxy.config.parser import Line, Section, server_options, unquoted
from lb.haproxy.config.proxy import Proxy
from lb.policy.traffic.inputs import Affinity

_INDIVIDUAL = ("addr", "backup", "cookie", "disabled", "enabled", "guid", "id", "redir", "track")
"""Options that describe one server."""
_FOR_HOST_NAMES = ("init-addr", "resolve-net", "resolve-opts", "resolve-prefer", "resolvers")
"""Options that members do not need, because their servers have IP addresses."""
_NOT_SHARED = frozenset((*_INDIVIDUAL, *_FOR_HOST_NAMES, "check", "no-check"))
_TLS = re.compile(
    r"(no-)?(check-)?(ssl.*|sni.*|alpn)|verify(host)?|(ca|crl)-file|crt|cipher.*|(force|no)-(tls|ssl)v.*"
)
_TLS_NAMES = ("verifyhost", "sni", "check-sni")
_CLEAR_TRANSPORT = re.compile(r"(check-)?(send-proxy.*|proto)|proxy-v2-options")
_PROXY_PROTOCOL = re.compile(r"(check-)?send-proxy.*|proxy-v2-options|set-proxy-v2-tlv-fmt.*")
"""Each of these options alone makes HAProxy send a PROXY header, with a request or with a health check."""
_PROTOCOL = re.compile(r"ssl|send-proxy.*|proto")
"""A server cannot understand a request that has the wrong choice of one of these options."""
_OTHER_PORTS = ("port", "agent-port")
_CHECK_OPTION = re.compile(r"port|(agent|check)-.*")
_MARK = "# from your server lines"


def inherited_lines(proxy: Proxy, previous: Section | None) -> tuple[str, ...]:
    """Return the line that gives members their inherited options, if there are any.

    `previous` is the section of `proxy` in the current haproxy.cfg, with its managed blocks.
    """
    servers = _own_options(proxy)
    defaults, earlier = server_options(proxy.default_options), _marked_options(previous)
    options = _compare(servers, proxy)[0] if servers else earlier
    if len(servers) == 1 and "ssl" in defaults:
        # The operator has chosen the members' TLS. A name that is only on this line may be its host's own.
        own_names = [name for name in _TLS_NAMES if options.get(name) != earlier.get(name)]
        options = {name: value for name, value in options.items() if name not in own_names}
    if not options.keys().isdisjoint(_OTHER_PORTS):  # a member advertises one port, and may have no other
        options = {name: value for name, value in options.items() if not _CHECK_OPTION.fullmatch(name)}
    if len(servers) < 2:  # a single line does not show which of its options suit other servers
        options = {name: value for name, value in options.items() if _is_transport(name)}
    if options.get("weight") == "0":  # the operator has retired the lines, not the backend
        del options["weight"]
    options = {name: value for name, value in options.items() if not _is_decided(name, defaults)}
    return (f"default-server {_format(options)}  {_MARK}",) if options else ()


def lines_out_of_rotation(proxy: Proxy) -> Iterator[str]:
    """Yield the names of the operator's servers whose options keep ordinary requests away."""
    for line in (line for line in proxy.section.lines if line.words[0] == "server"):
        options = server_options(line.words[3:])
        if "disabled" in options or "backup" in options or options.get("weight") == "0":
            yield unquoted(line.words[1])


def protocol_conflict(proxy: Proxy) -> str | None:
    """Return why it is unknown how to talk to a member's server in `proxy`, or None."""
    shared, differing = _compare(_own_options(proxy), proxy)
    defaults = server_options(proxy.default_options)
    inherits_tls = "ssl" in shared and not _is_decided("ssl", defaults)
    for name in differing:
        is_needed = _PROTOCOL.fullmatch(name) or (inherits_tls and _TLS.fullmatch(name))
        if is_needed and not _is_decided(name, defaults):
            return f"the server lines differ in {name}: choose for new servers on a default-server line"
    return None


def _marked_options(section: Section | None) -> dict[str, str]:
    """Return the options that members have inherited in `section` of the current haproxy.cfg."""
    lines = section.lines if section else ()
    marked = (line for line in lines if line.text.rstrip().endswith(_MARK))
    return server_options([word for line in marked for word in line.words[1:]])


def _is_transport(option: str) -> bool:
    return bool(_TLS.fullmatch(option) or _CLEAR_TRANSPORT.fullmatch(option))


def _is_decided(option: str, defaults: Mapping[str, str]) -> bool:
    """Return whether the options of the operator's ``default-server`` lines turn `option` on or off."""
    if "no-ssl" in defaults and _TLS.fullmatch(option):
        return True
    if _PROXY_PROTOCOL.fullmatch(option) and any(name.startswith("no-send-proxy") for name in defaults):
        return True
    if option == "check-proto" and defaults.get("proto") == "h1":
        return True
    if option.startswith("send-proxy"):  # its versions exclude each other
        return any(name.removeprefix("no-").startswith("send-proxy") for name in defaults)
    return option.removeprefix("no-") in {name.removeprefix("no-") for name in defaults}


def _own_options(proxy: Proxy) -> list[dict[str, str]]:
    """Return the options of each of the operator's servers, including those of ``default-server``."""
    defaults = server_options(proxy.default_options)
    written = (server_options(line.words[3:]) for line in proxy.section.lines if line.words[0] == "server")
    # A backup server is often another application, such as a maintenance page.
    return [{**defaults, **options} for options in written if "backup" not in options]


def _compare(servers: Sequence[Mapping[str, str]], proxy: Proxy) -> tuple[dict[str, str], list[str]]:
    """Return the options that all `servers` have and ``default-server`` lacks, and those that differ."""
    defaults = server_options(proxy.default_options)
    shared: dict[str, str] = {}
    differing: list[str] = []
    for name in dict.fromkeys(name for options in servers for name in options if name not in _NOT_SHARED):
        values = {options.get(name) for options in servers}
        if len(values) > 1:
            differing.append(name)
        elif values != {defaults.get(name)}:
            shared[name] = servers[0][name]
    return shared, differing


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
    """Yield notes about the options of `lines` that the servers of members would lack without them."""
    shared, differing = _compare(_own_options(proxy), proxy)
    if conflict := protocol_conflict(proxy):
        yield f"backend {proxy.section.name} gets no new servers, because {conflict}"
    if shared:
        yield (
            f"backend {proxy.section.name}: new servers can lose the options of your server lines: "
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
