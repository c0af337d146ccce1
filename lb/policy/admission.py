"""Decides which servers get a line: one server per address in a backend, and at most `max_servers`.

If two live members advertise the same address, the configured server keeps the address for as long as its
member is alive.

Any node that can gossip can announce thousands of members per second. Slots are therefore given out by
seniority and not by name. New servers never displace a configured server, and the new server that has waited
longest is admitted first. As a result, two load balancers can have different servers while a backend is full.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Mapping

from msgspec import Struct

from lb.policy.plan import Registration, ServerKey
from lb.policy.tracked_server import TrackedServer


class Admission(Struct, frozen=True):
    """The server lines that the configuration should have, and the servers that were not admitted."""

    lines: Mapping[ServerKey, Registration]
    disputed: Mapping[ServerKey, str]  # server -> the member that holds the address that it advertises
    over_capacity: Mapping[ServerKey, str]  # new server -> the backend that is full


def assign(
    staying: Iterable[TrackedServer],
    kept: Mapping[ServerKey, Registration],
    blocked: Collection[ServerKey],
    max_servers: int,
    others: Mapping[str, int],
) -> Admission:
    """Return which servers get which line. The order of the servers does not affect the result.

    Args:
        staying: the servers that live members advertise.
        kept: the lines of other servers, which stay configured for now.
        blocked: the servers that may not move to a new address yet.
        max_servers: the maximum number of lines per backend.
        others: how many further lines each backend has. None of them is at an address of the given servers.
    """
    lines, applicants = dict(kept), []
    for server in staying:
        assert server.registration is not None, "a staying server has no registration"
        if server.line is None or (server.is_moving and server.key not in blocked):
            applicants.append((server, server.registration))
        else:
            lines[server.key] = server.line if server.is_moving else server.registration
    holders = {line.endpoint: key[0] for key, line in lines.items()}
    taken = Counter(line.backend for line in lines.values())
    taken.update(others)
    taken.update(server.backend for server, _ in applicants if server.line is not None)
    disputed: dict[ServerKey, str] = {}
    over_capacity: dict[ServerKey, str] = {}
    # An address that is vacated in this batch is free for any applicant. Configured servers choose first.
    for server, registration in sorted(applicants, key=lambda each: _seniority(each[0])):
        line = registration
        if registration.endpoint in holders:
            disputed[server.key] = holders[registration.endpoint]
            if server.line is None or server.line.endpoint in holders:
                continue
            line = server.line  # no other server has taken its old address, so it stays there
        elif server.line is None:
            if taken[registration.backend] >= max_servers:
                over_capacity[server.key] = registration.backend
                continue
            taken[registration.backend] += 1
        lines[server.key] = line
        holders[line.endpoint] = server.member
    return Admission(lines, disputed, over_capacity)


def _seniority(server: TrackedServer) -> tuple[bool, float, ServerKey]:
    return server.line is None, server.changed_at, server.key
