"""The responses to the commands that change something, for both the daemon and the command line.

The field names are the JSON keys. Give a new field a default, because the daemon may not have been restarted
since an upgrade.
"""

from __future__ import annotations

from contextlib import suppress

import msgspec
from msgspec import Struct
from msgspec.structs import replace

MAX_OUTCOME_BYTES = 800
"""Size of an encoded outcome. With the balancer's name, it fits into Serf's response of 1,024 bytes."""
SHORT_LIST = 3
"""Servers named in each group of an outcome that is too large with all names."""
STOPPED_ADVICE = (
    "HAProxy is stopped or hung, or its admin socket has moved; read HAProxy's log, and restart it"
)
SEE_STATUS = "run 'gossip-lb status' on that balancer"


class ServerGroup(Struct, frozen=True):
    """Servers with the same result. `servers` may name fewer than `count`."""

    gets_requests: bool
    reason: str  # why the result is not what the command asked for, and what helps; otherwise ""
    count: int
    servers: tuple[str, ...]


class CommandOutcome(Struct, frozen=True):
    """The result of a command at one balancer: groups of servers, or why the result is `unknown`."""

    groups: tuple[ServerGroup, ...] = ()
    unknown: str = ""
    no_server: str = ""  # why the member has no server at this balancer, if that is known

    def encode(self) -> bytes:
        """Return at most `MAX_OUTCOME_BYTES`; server names and then reasons give way, counts never do."""
        for names in (None, SHORT_LIST, 0):
            groups = tuple(replace(group, servers=group.servers[:names]) for group in self.groups)
            encoded = msgspec.msgpack.encode(replace(self, groups=groups))
            if len(encoded) <= MAX_OUTCOME_BYTES:
                return encoded
        totals = {
            gets: sum(g.count for g in self.groups if g.gets_requests is gets) for gets in (True, False)
        }
        groups = tuple(ServerGroup(gets, SEE_STATUS, count, ()) for gets, count in totals.items() if count)
        return msgspec.msgpack.encode(
            CommandOutcome(groups, self.unknown and SEE_STATUS, self.no_server and SEE_STATUS)
        )

    @staticmethod
    def decode(payload: bytes) -> CommandOutcome:
        """Return the outcome in another balancer's response."""
        with suppress(msgspec.MsgspecError, ValueError, RecursionError):
            return msgspec.msgpack.decode(payload, type=CommandOutcome)
        return CommandOutcome(unknown=f"its response is invalid; {SEE_STATUS}")


class BalancerOutcome(CommandOutcome, frozen=True, kw_only=True):
    """The outcome at the load balancer `name`."""

    name: str


class DrainResult(Struct, frozen=True, kw_only=True):
    """The response to ``drain`` and ``undrain``. The lists name load balancers."""

    member: str
    drained: bool  # False for ``undrain``
    at: tuple[str, ...]  # have accepted the command
    silent: tuple[str, ...]  # have not accepted it; includes `rejected`
    rejected: tuple[str, ...] = ()
    failed: tuple[str, ...] = ()
    balancers: tuple[BalancerOutcome, ...] = ()


class FreezeResult(Struct, frozen=True, kw_only=True):
    """The response to ``freeze``: the servers and the backends that get no requests."""

    frozen: bool
    idle: tuple[ServerGroup, ...] = ()
    unserved: tuple[str, ...] = ()
    on_backup: tuple[str, ...] = ()
    statistics_error: str = ""


class UnfreezeResult(FreezeResult, frozen=True, kw_only=True):
    """The response to ``unfreeze``."""

    was_frozen: bool
    problem: str = ""  # why HAProxy does not run the desired configuration
    warnings: tuple[str, ...] = ()


class RollbackResult(FreezeResult, frozen=True, kw_only=True):
    """The response to ``rollback``, with the entry of the history that is in effect again."""

    id: int
    at: int  # milliseconds since 1970
    reason: str
    warnings: tuple[str, ...] = ()
