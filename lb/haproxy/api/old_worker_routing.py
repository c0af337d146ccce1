"""Decides how an old worker routes its last requests, so that they follow the current worker. No I/O.

After a reload, the old worker serves one more request on each open client connection. On a busy site, these
are thousands of requests. The old worker runs no health checks, and its servers cannot be drained: HAProxy
responds with "Proxy is disabled".

An old worker does still accept changes of maps and variables. So each backend has a ``use-server`` rule that
reads a map. The map is empty until the two workers disagree about a server. It then gets these entries:

    web              balancing    what is outdated in the backend ``web`` (`Outdated`)
    0/slot/web       web-1        a request goes to the server of a random slot,
    1/slot/web       web-2
    f3a9/cookie/web  usable       unless its cookie is usable, in which case the rule does not apply
    07c2/cookie/web  newer        only the current worker has this server, and the client keeps its cookie
"""

from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from enum import StrEnum
from heapq import merge
from itertools import count, islice, repeat

from lb.haproxy.config.parser import WAIT_NAME
from lb.policy.validation import is_safe_name, is_server_name
from lb.policy.view import ServerName, Servers, ServerView, Traffic

MAP = "/dev/././null"
"""Before HAProxy 3.0, a map needs a file. The spelling keeps this map apart from an operator's empty map."""
SLOTS_VARIABLE = "proc.lb_slots"
"""The number of slots of each backend. The variable is unset in the current worker, which skips the rule."""
MIN_SLOTS = 40
SLOTS_PER_SERVER = 2
"""With two slots for each server, rounding gives no server more than 1.5 times its share."""
NO_SERVER = "+"
"""An invalid server name, which makes HAProxy balance as usual."""

_CHOICE = f"%[rand,mod({SLOTS_VARIABLE})"
_LEGACY_VARIABLE = "proc.lb_use_"
_REMOVED = ServerView(Traffic.MAINTENANCE)

_Pairs = Mapping[ServerName, tuple[ServerView, ServerView]]
"""The servers of one backend that an old worker can reach, as the old and the current worker see them."""


class Outdated(StrEnum):
    """What an old worker would do differently from the current worker."""

    BALANCING = "balancing"
    COOKIES = "cookies"  # only cookies differ, so a backend without a cookie balances as usual


def use_server_rule(backend: str, cookie: str = "") -> str:
    """Return the rule of `backend`. `cookie` is the expression for a request's persistence cookie, if any."""
    rule = f"use-server {_CHOICE},concat(/slot/{backend}),map({MAP})]"
    if not cookie:
        return f"{rule} if {_is_outdated(backend, f'str {Outdated.BALANCING}')}"
    return f"{rule} if {_is_outdated(backend)} !{_is_listed(backend, cookie, 'str usable')}"


def new_cookie_rule(backend: str, cookie: str, name: str) -> str:
    """Return the rule that gives a rerouted client the sticky cookie `name` of its new server.

    After ``use-server``, HAProxy inserts a cookie only to replace an old date. So this rule adds such a date.
    """
    condition = f"{_is_outdated(backend)} !{_is_listed(backend, cookie)}"
    return f"http-request add-header Cookie {name}=-|AAAAB if {condition}"


def _is_outdated(backend: str, match: str = "found") -> str:
    return f"{{ var({SLOTS_VARIABLE}) -m found }} {{ str({backend}),map({MAP}) -m {match} }}"


def _is_listed(backend: str, cookie: str, match: str = "found") -> str:
    return f"{{ {cookie},concat(/cookie/{backend}),map({MAP}) -m {match} }}"


def is_use_server_rule(words: Sequence[str]) -> bool:
    """Return whether a line of haproxy.cfg is the `use_server_rule` of this or an earlier release."""
    return " ".join(words[:2]).startswith((f"use-server {_CHOICE}", f"use-server %[var({_LEGACY_VARIABLE}"))


def count_slots(old: Servers) -> int:
    """Return the number of slots for an old worker with the servers `old`. The number never changes."""
    sizes = Counter(name.backend for name in old)
    return max(MIN_SLOTS, SLOTS_PER_SERVER * max(sizes.values(), default=0))


def map_entries(old: Servers, current: Servers) -> Iterator[str]:
    """Yield the lines of the map. `old` and `current` are the servers of the two workers."""
    slots = count_slots(old)
    valid_cookies: dict[str, set[str]] = defaultdict(set)
    for name, now in current.items():
        if now.is_reachable:
            valid_cookies[name.backend].update(now.cookie.split())
    for backend, pairs in _by_backend(old, current).items():
        kept = {name.server: before.cookie for name, (before, now) in pairs.items() if now.is_reachable}
        newer = valid_cookies[backend].difference(kept.values())
        if any(_has_left_rotation(*pair) for pair in pairs.values()):
            yield f"{backend} {Outdated.BALANCING}"
        elif newer or len(kept) < len(pairs):
            yield f"{backend} {Outdated.COOKIES}"
        else:
            continue
        yield from (f"{slot}/slot/{backend} {name}" for slot, name in enumerate(_fill_slots(pairs, slots)))
        yield from (f"{cookie}/cookie/{backend} usable" for cookie in {*kept, *kept.values()} if cookie)
        yield from (f"{cookie}/cookie/{backend} newer" for cookie in newer)


def legacy_commands(old: Servers, current: Servers, worker: int = 0) -> Iterator[str]:
    """Yield the commands for a worker with the rule of 0.9.0 or earlier, which reads one server's name.

    `worker` is the old worker's pid. It selects the server, so that several old workers are spread.
    """
    for backend, pairs in _by_backend(old, current).items():
        if not is_safe_name(backend):  # an operator's own backend, which has no rule
            continue
        variable = _LEGACY_VARIABLE + backend.replace("-", "_")
        departed = [now for before, now in pairs.values() if _has_left_rotation(before, now)]
        # Retries hide most failures of a DOWN server, so that server is not worth flooding another server.
        if any(not each.is_down for each in departed):
            safe = {name: pair for name, pair in pairs.items() if is_server_name(name.server)}
            slots = _fill_slots(safe, len(pairs))
            yield f"set var {variable} str({slots[worker % len(slots)]})"
        elif any(before.is_backup for before, _ in pairs.values()):  # the variable may name the backup server
            yield f"set var {variable} str({NO_SERVER})"


def _by_backend(old: Servers, current: Servers) -> Mapping[str, _Pairs]:
    """Pair the servers of the two workers. A backend without current servers has nothing to follow."""
    backends = {name.backend for name in current}
    pairs: dict[str, dict[ServerName, tuple[ServerView, ServerView]]] = defaultdict(dict)
    for name, before in old.items():
        if name.backend in backends and before.is_reachable:
            now = current.get(name, _REMOVED)
            pairs[name.backend][name] = before, (now if now.address == before.address else _REMOVED)
    return pairs


def _fill_slots(pairs: _Pairs, slots: int) -> list[str]:
    """Return a server's name for each slot, in proportion to the weights in the current worker."""
    weights = {name.server: now.weight for name, (_, now) in pairs.items() if now.traffic.gets_requests}
    if not weights:
        # With `wait_for_server`, this server leads to the current worker. Otherwise HAProxy ignores the name.
        return [WAIT_NAME] * slots
    # The D'Hondt method: each slot goes to the server that it overloads least.
    loads = (zip(count(1 / weight, 1 / weight), repeat(server)) for server, weight in weights.items())
    return [server for _, server in islice(merge(*loads), slots)]


def _has_left_rotation(before: ServerView, now: ServerView) -> bool:
    return before.traffic.gets_requests and not now.traffic.gets_requests
