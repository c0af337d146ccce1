"""Who gets which line of the file: one server per address, and no more per backend than there is room for.

Of two alive members that announce one address, the one in the file stays until it is no longer alive.

Any node that can gossip can announce members, thousands in a second. So room is given by seniority, never by
name: no number of newcomers displaces a server that is in the file, and of the newcomers, those that wait for
the longest enter first. Two load balancers may therefore differ while a backend is full. Pure.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping

from msgspec import Struct

from lb.policy.plan import Registration, ServerKey
from lb.policy.tracked_server import TrackedServer


class Admission(Struct, frozen=True):
    """The lines that the file should have; a server that is not in `lines` gets none."""

    lines: Mapping[ServerKey, Registration]
    disputed: Mapping[ServerKey, str]  # a server -> the alive member that has the address which it announces
    turned_away: Mapping[ServerKey, str]  # a newcomer -> the backend that is full


def assign(
    staying: Iterable[TrackedServer],
    kept: Mapping[ServerKey, Registration],
    blocked: Collection[ServerKey],
    max_servers: int,
) -> Admission:
    """Return the places of all servers; their order does not matter.

    Args:
        staying: servers of alive members that want to be in the file.
        kept: the lines of other servers, which keep them for now.
        blocked: servers that may not move for now.
        max_servers: lines per backend.
    """
    lines, movers = dict(kept), []
    for server in staying:
        assert server.claim is not None, "a server that stays without a claim"
        if server.listed is None or (server.is_moving and server.key not in blocked):
            movers.append((server, server.claim))
        else:
            lines[server.key] = server.listed if server.is_moving else server.claim
    holders = {line.place: key[0] for key, line in lines.items()}
    taken = Counter(line.backend for line in lines.values())
    taken.update(server.backend for server, _ in movers if server.listed is not None)
    disputed: dict[ServerKey, str] = {}
    turned_away: dict[ServerKey, str] = {}
    # A place given up in this change is free for all movers; those in the file come first.
    for server, claim in sorted(movers, key=lambda each: _seniority(each[0])):
        line = claim
        if claim.place in holders:
            disputed[server.key] = holders[claim.place]
            if server.listed is None or server.listed.place in holders:
                continue
            line = server.listed  # it stays where it is: nobody has moved there
        elif server.listed is None:
            if taken[claim.backend] >= max_servers:
                turned_away[server.key] = claim.backend
                continue
            taken[claim.backend] += 1
        lines[server.key] = line
        holders[line.place] = server.member
    return Admission(lines, disputed, turned_away)


def _seniority(server: TrackedServer) -> tuple[bool, float, ServerKey]:
    return server.listed is None, server.changed_at, server.key
