"""The frontend rules for the headers in which a proxy describes its client, such as ``X-Forwarded-For``.

Applications believe these headers, so HAProxy removes them unless its peer is trusted:

    trusted_proxies   HTTPS   trusted peers
    set               any     those in the list
    not set           on      none
    not set           off     those in private networks, because a cloud's load balancer may terminate TLS

The rules run for every request, and most requests have no such header. So one search of all header names
comes first. If that search finds nothing, the other rules test neither the peer nor the single headers.
"""

import re
from collections.abc import Iterator, Sequence
from itertools import takewhile

from msgspec import Struct

from gossip.system.private_networks import PRIVATE_NETWORKS
from lb.haproxy.config.parser import Line, Section, unquoted
from lb.haproxy.render.values import acl_lines

_FORWARDED = "^(x.forwarded|forwarded$|x.real.ip$)"
"""Matches the lower-case names. The dots also cover ``X_Forwarded_For``, which is the same header in WSGI."""
_MISSPELLED = "^x([^-]forwarded|-forwarded[^-]|[^-]real.ip$|-real[^-]ip$)"
"""Matches only such other spellings. A proxy never sets them, but may pass them on from its client."""
_REPLACED = ("x-forwarded-for", "x-forwarded-proto")
_PRIVATE_PEER = "lb.private_peer"
_SAVED_HEADER = "txn.lb_header_"
_SEARCH_RESULT = "txn.lb_forwarded"
_MAY_BE_FORWARDED = f"{{ var({_SEARCH_RESULT}) -m found }}"
_HAS_ONE_LINE = "{ req.fhdr_cnt(x-forwarded-for) eq 1 }"
_HAS_PROTO = "{ req.hdr(x-forwarded-proto) -m found }"
_MARKERS = (_SEARCH_RESULT, _PRIVATE_PEER, _SAVED_HEADER, _HAS_ONE_LINE, _HAS_PROTO)
_HEADER_NAME = re.compile(r"[\w.-]+", re.ASCII)


class EarlierRules(Struct, frozen=True):
    """What the lines of a custom template do to a request above `forwarding_rules`."""

    headers: tuple[str, ...] = ()  # the forwarded headers that they set
    sets_source: bool = False  # they replace the peer's address with ``set-src``


def read_earlier_rules(frontend: Section) -> EarlierRules:
    """Return what the lines of `frontend` do above its `forwarding_rules`."""
    lines = takewhile(lambda line: not _begins_forwarding_rules(line), frontend.lines)
    actions = [line.words[1:3] for line in lines if line.words[0] == "http-request" and len(line.words) > 2]
    names = (unquoted(name).lower() for action, name in actions if action in ("set-header", "add-header"))
    headers = {name for name in names if re.match(_FORWARDED, name) and _HEADER_NAME.fullmatch(name)}
    return EarlierRules(tuple(sorted(headers)), any(action == "set-src" for action, _ in actions))


def _begins_forwarding_rules(line: Line) -> bool:
    # Only the variables are certain signs. An operator's own rule may have the same condition as ours.
    return _SAVED_HEADER in line.directive or _SEARCH_RESULT in line.directive


def is_forwarding_rule(line: Line) -> bool:
    """Return whether `line` is one of the `forwarding_rules` that vary with the settings."""
    return any(marker in line.directive for marker in _MARKERS)


def forwarding_rules(
    trusted_proxies: Sequence[str],
    earlier: EarlierRules,
    *,
    has_https: bool,
    has_forwardfor: bool,
    is_plain: bool,
) -> Iterator[str]:
    """Yield the lines that remove forged headers, and set ``X-Forwarded-For`` and ``X-Forwarded-Proto``.

    If the operator has set ``option forwardfor``, that option adds the peer's address instead. A frontend
    that `is_plain` is known to have no TLS, and gets a cheaper rule.
    """
    # With HTTPS, the redirect and the servers rely on HAProxy's own values of `_REPLACED`.
    kept = dict(enumerate(name for name in earlier.headers if not (has_https and name in _REPLACED)))
    for number, name in kept.items():
        yield f"http-request set-var({_SAVED_HEADER}{number}) req.fhdr({name},-1)"
    peer = "fc_src" if earlier.sets_source and not has_https else "src"
    yield from _removal_rules(trusted_proxies, peer, has_https=has_https)
    for number, name in kept.items():
        saved = f"var({_SAVED_HEADER}{number})"
        was_removed = f"{{ {saved} -m found }} !{{ req.fhdr({name}) -m found }}"
        yield f"http-request set-header {name} %[{saved}] if {was_removed}"
    yield "# Tell the servers the client's address and scheme."
    if not has_forwardfor:
        yield "# The forwardfor option would add a second header line, which some applications ignore."
        has_one_line = f"{_MAY_BE_FORWARDED} {_HAS_ONE_LINE}"
        yield f"http-request replace-header X-Forwarded-For (.*) '\\1, %[src]' if {has_one_line}"
        yield f"http-request add-header X-Forwarded-For %[src] unless {has_one_line}"
    action, scheme = ("add", "http") if is_plain else ("set", "%[ssl_fc,iif(https,http)]")
    yield f"http-request {action}-header X-Forwarded-Proto {scheme} unless {_MAY_BE_FORWARDED} {_HAS_PROTO}"


def _removal_rules(trusted_proxies: Sequence[str], peer: str, *, has_https: bool) -> Iterator[str]:
    """Yield the lines that remove the headers. `peer` is the sample for the peer's address."""
    yield "# Remove the forwarded headers that a client may have forged."
    yield f"http-request set-var({_SEARCH_RESULT}) int(1) if {{ req.hdr_names -m sub forwarded real }}"
    remove = f"http-request del-header '{_FORWARDED}' -m reg if {_MAY_BE_FORWARDED}"
    if trusted_proxies:
        trusted = "trusted_proxy"
        yield from acl_lines(f"{trusted} {peer}", trusted_proxies)
        # Operators restrict addresses with this variable. So private peers alone never set it: behind
        # Docker's proxy, every client is one.
        yield f"http-request set-var(txn.client_ip) req.hdr_ip(X-Forwarded-For,-1) if {trusted}"
    elif has_https:
        yield remove
        return
    else:
        trusted = _PRIVATE_PEER
        yield from acl_lines(f"{trusted} {peer}", map(str, PRIVATE_NETWORKS))
    # A proxy on a Unix socket has no address, so the operator could not list it.
    yield f"{remove} !{trusted}" + ("" if has_https else f" {{ {peer} -m found }}")
    yield "# Even a trusted proxy may pass on a client's spelling with underscores."
    yield f"http-request del-header '{_MISSPELLED}' -m reg if {_MAY_BE_FORWARDED} {trusted}"
