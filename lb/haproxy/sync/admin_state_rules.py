"""Decides which administrative state each server should have, and who has set it. This module does no I/O.

A state that an operator sets in HAProxy (``set server … state maint`` or ``drain``) takes precedence, and
lasts until the operator ends it. HAProxy forgets that state when the server is removed, for example while its
host reboots, and when another process reloads or restarts HAProxy. gossip-lb then sets the state again.
"""

from collections.abc import Collection, Iterable, Mapping

from msgspec.structs import replace

from lb.haproxy.api.server_table import ServerTable
from lb.haproxy.api.servers_state import AdminState
from lb.haproxy.config.parser import ServerName
from lb.haproxy.sync.worker_record import MAX_STATES, WorkerRecord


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
    ours, manual, retired = set(record.drained), dict(record.manual), set(record.retired)
    absent_manual = {name: state for name, state in manual.items() if name not in observed or name in retired}
    # An absent server may come back drained, because a reload in progress restores its state.
    ended = [name for name in record.drained if name not in observed and name not in to_drain][-MAX_STATES:]
    drained = [name for name in (*ended, *to_drain) if name not in observed and name not in manual]
    disabled = [name for name in to_disable if name not in observed and name not in manual]
    present_manual: dict[ServerName, AdminState] = {}
    commands: dict[ServerName, AdminState] = {}
    stuck, was_disabled = set(interrupted(record, observed)), set(record.disabled)
    our_maintenance = stuck.union(record.disabled)
    for name, state in observed.items():
        if state is None:
            continue
        is_manual_drain = state is AdminState.DRAIN and name not in ours
        if is_manual_drain or (state is AdminState.MAINT and name not in our_maintenance):
            wanted, is_ours = AdminState(state), False
        elif name in manual and name not in retired and (name in appeared or name in stuck):
            wanted, is_ours = manual[name], False
        else:
            wanted = AdminState.DRAIN if name in retired else _policy_state(name, to_drain, to_disable)
            is_ours = wanted is not AdminState.READY or state is AdminState.DRAIN or name in was_disabled
            disabled += [name] if is_ours and AdminState.MAINT in (state, wanted) else []
        if is_ours:
            drained.append(name)
        elif wanted is not AdminState.READY and name not in retired:
            present_manual[name] = wanted
        if wanted is not state:
            commands[name] = wanted
    remembered = list(absent_manual.items())[-MAX_STATES:]
    in_transition = tuple(n for n in record.in_transition if n in retired or (n in stuck and n in commands))
    return commands, replace(
        record,
        in_transition=in_transition,
        drained=tuple(drained),
        disabled=tuple(disabled),
        manual=(*remembered, *present_manual.items()),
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


def _policy_state(
    name: ServerName, to_drain: Collection[ServerName], to_disable: Collection[ServerName]
) -> AdminState:
    if name in to_disable:
        return AdminState.MAINT
    return AdminState.DRAIN if name in to_drain else AdminState.READY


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
    ours = [name for name in to_drain if name not in manual]
    states = dict.fromkeys(ours, AdminState.DRAIN) | manual
    return states, replace(record, drained=tuple(dict.fromkeys((*record.drained, *ours))))
