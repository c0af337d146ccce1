"""Decides which administrative state each server should have, and who has set it. This module does no I/O.

A state that an operator sets in HAProxy (``set server … state maint`` or ``drain``) takes precedence, and
lasts until the operator ends it. HAProxy forgets that state when the server is removed, for example while its
host reboots, and when another process reloads or restarts HAProxy. gossip-lb then sets the state again.
"""

from collections.abc import Collection, Container, Iterable, Mapping
from enum import Enum, auto

from msgspec.structs import replace

from lb.haproxy.api.server_table import ServerTable
from lb.haproxy.api.show_servers import AdminState
from lb.haproxy.sync.worker_record import MAX_STATES, WorkerRecord
from lb.policy.view import ServerName


class _Owner(Enum):
    """On whose behalf a server has its state."""

    NOBODY = auto()  # the server is ready, and stays ready
    OPERATOR = auto()
    GOSSIP_LB = auto()


class _Facts:
    """What the rules know, as sets. `required_commands` explains the arguments."""

    def __init__(
        self,
        record: WorkerRecord,
        observed: Mapping[ServerName, AdminState | None],
        to_drain: Collection[ServerName],
        appeared: Collection[ServerName],
        to_disable: Collection[ServerName],
    ) -> None:
        self.drained, self.disabled = set(record.drained), set(record.disabled)
        self.manual, self.retired = dict(record.manual), set(record.retired)
        self.interrupted = set(interrupted(record, observed))
        self.to_drain, self.appeared, self.to_disable = to_drain, appeared, to_disable


def required_commands(
    record: WorkerRecord,
    observed: Mapping[ServerName, AdminState | None],
    to_drain: Collection[ServerName],
    appeared: Collection[ServerName],
    to_disable: Collection[ServerName] = (),
) -> tuple[dict[ServerName, AdminState], WorkerRecord]:
    """Return the states to set, and the record that describes the worker once they are set.

    In `observed`, None stands for a server that haproxy.cfg disables. The servers that have `appeared` were
    just created by HAProxy, and have lost their states. Servers that await deletion are drained.
    """
    facts = _Facts(record, observed, to_drain, appeared, to_disable)
    drained, disabled, manual = _states_of_absent_servers(record, observed, facts)
    commands: dict[ServerName, AdminState] = {}
    for name, state in observed.items():
        if state is None:
            continue
        wanted, owner = _decide(name, state, facts)
        if wanted is not state:
            commands[name] = wanted
        if owner is _Owner.OPERATOR and name not in facts.retired:
            manual.append((name, wanted))
        if owner is _Owner.GOSSIP_LB:
            drained.append(name)
            if AdminState.MAINT in (state, wanted):
                disabled.append(name)
    unfinished = facts.retired | (facts.interrupted & commands.keys())
    return commands, replace(
        record,
        in_transition=tuple(name for name in record.in_transition if name in unfinished),
        drained=tuple(drained),
        disabled=tuple(disabled),
        manual=tuple(manual),
    )


def _decide(name: ServerName, state: AdminState, facts: _Facts) -> tuple[AdminState, _Owner]:
    """Return the state that a server should have, and on whose behalf. The first rule that applies wins."""
    if _is_set_by_operator(name, state, facts):
        return state, _Owner.OPERATOR
    if _has_lost_operators_state(name, facts):
        return facts.manual[name], _Owner.OPERATOR
    if name in facts.to_disable:
        return AdminState.MAINT, _Owner.GOSSIP_LB
    if name in facts.to_drain or name in facts.retired:
        return AdminState.DRAIN, _Owner.GOSSIP_LB
    is_our_maintenance = state is AdminState.MAINT and name in facts.disabled
    if state is AdminState.DRAIN or is_our_maintenance:
        return AdminState.READY, _Owner.GOSSIP_LB  # the command may be lost, so the state stays on record
    return AdminState.READY, _Owner.NOBODY


def _is_set_by_operator(name: ServerName, state: AdminState, facts: _Facts) -> bool:
    """Return whether the server is drained or in maintenance, and no command of gossip-lb explains that."""
    if state is AdminState.MAINT:
        return name not in facts.disabled and name not in facts.interrupted
    return state is AdminState.DRAIN and name not in facts.drained


def _has_lost_operators_state(name: ServerName, facts: _Facts) -> bool:
    """Return whether HAProxy has forgotten an operator's state. Otherwise the operator has ended it."""
    was_created = name in facts.appeared or name in facts.interrupted
    return was_created and name in facts.manual and name not in facts.retired


def _states_of_absent_servers(
    record: WorkerRecord, present: Container[ServerName], facts: _Facts
) -> tuple[list[ServerName], list[ServerName], list[tuple[ServerName, AdminState]]]:
    """Return the ``drained``, ``disabled`` and ``manual`` entries for servers that the worker lacks."""

    def absent(names: Iterable[ServerName]) -> list[ServerName]:
        return [name for name in names if name not in present]

    def not_manual(names: Iterable[ServerName]) -> list[ServerName]:
        return [name for name in names if name not in facts.manual]

    # An absent server may come back drained, because a reload in progress restores its state.
    ended = [name for name in absent(record.drained) if name not in facts.to_drain][-MAX_STATES:]
    manual = [
        (name, state) for name, state in facts.manual.items() if name not in present or name in facts.retired
    ]
    return (
        not_manual((*ended, *absent(facts.to_drain))),
        not_manual(absent(facts.to_disable)),
        manual[-MAX_STATES:],
    )


def notable_states(
    record: WorkerRecord, table: ServerTable, wanted: Iterable[ServerName]
) -> Mapping[ServerName, AdminState | None]:
    """Return the states that `required_commands` needs, if the policy drains or disables `wanted`.

    Any other server is ready, stays ready, and needs no record.
    """
    named = {
        *table.not_ready,
        *record.drained,
        *record.disabled,
        *dict(record.manual),
        *record.retired,
        *wanted,
    }
    return {name: table.states[name] for name in sorted(name for name in named if name in table.states)}


def interrupted(record: WorkerRecord, observed: Mapping[ServerName, AdminState | None]) -> list[ServerName]:
    """Return the servers that are still wanted, and that unfinished commands have left in maintenance.

    HAProxy adds and deletes a server through the MAINT state. If those commands were cut short, that state
    must be ended instead of being recorded as an operator's.
    """
    retired = set(record.retired)
    return [
        name
        for name in record.in_transition
        if observed.get(name) is AdminState.MAINT and name not in retired
    ]


def initial_states(
    record: WorkerRecord, to_drain: Collection[ServerName], present: Collection[ServerName]
) -> tuple[dict[ServerName, AdminState], WorkerRecord]:
    """Return the states of servers that HAProxy is about to get, and the record that includes those states.

    All other servers start ready. An operator's state is restored only for a server that is not `present`.
    """
    manual = {name: state for name, state in record.manual if name not in present}
    states = dict.fromkeys(to_drain, AdminState.DRAIN) | manual
    # If an operator's drain were recorded as gossip-lb's, it would end together with gossip-lb's own drain.
    by_operator = {name for name, state in record.manual if state is AdminState.DRAIN}.union(manual)
    ours = [name for name in to_drain if name not in by_operator]
    return states, replace(record, drained=tuple(dict.fromkeys((*record.drained, *ours))))
