"""Who gave each server of the worker its state, we or a person, and which states have to change. Pure.

What a person sets at HAProxy itself (``set server … state maint`` or ``drain``) comes first, and lasts until
he ends it. HAProxy forgets it when the server leaves its configuration, as one does whose host reboots, and
when somebody else reloads or restarts it: then the server gets it again.
"""

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from lb.haproxy.api.servers_state import AdminState
from lb.haproxy.config.parser import ServerName
from lb.haproxy.sync.worker_record import MAX_STATES, WorkerRecord


def compare(
    record: WorkerRecord,
    seen: Mapping[ServerName, AdminState | None],
    wanted: Collection[ServerName],
    back: Collection[ServerName],
) -> tuple[dict[ServerName, AdminState], WorkerRecord]:
    """Return the states to set in a worker that has those `seen`, and who has given states then.

    Drained are the servers `wanted` so, and those that left the file but may have requests. Those that are
    `back` may have lost what a person had set.

    HAProxy adds and deletes a server through the MAINT state. If those commands were cut short, the server is
    still `in_transition`, and its MAINT state is ended instead of being stored as an operator's.
    """
    ours, manual, retired = set(record.drained), dict(record.manual), set(record.retired)
    away = {name: state for name, state in manual.items() if name not in seen or name in retired}
    # Those that are away may be back drained, as a reload that has begun gives them their states.
    ended = [name for name in record.drained if name not in seen and name not in wanted][-MAX_STATES:]
    drained = [name for name in (*ended, *wanted) if name not in seen and name not in manual]
    there: dict[ServerName, AdminState] = {}
    commands: dict[ServerName, AdminState] = {}
    stuck = set(interrupted(record, seen))
    for name, state in seen.items():
        if state is None:  # disabled in the file
            continue
        wish: AdminState
        if (state is AdminState.MAINT and name not in stuck) or (
            state is AdminState.DRAIN and name not in ours
        ):
            wish, is_ours = state, False
        elif name in manual and name not in retired and (name in back or name in stuck):
            wish, is_ours = manual[name], False
        else:
            wish = AdminState.DRAIN if name in wanted or name in retired else AdminState.READY
            is_ours = AdminState.DRAIN in (state, wish)
        if is_ours:
            drained.append(name)
        elif wish is not AdminState.READY and name not in retired:
            there[name] = wish
        if wish is not state:
            commands[name] = wish
    remembered = list(away.items())[-MAX_STATES:]
    in_transition = tuple(n for n in record.in_transition if n in retired or (n in stuck and n in commands))
    return commands, replace(
        record, in_transition=in_transition, drained=tuple(drained), manual=(*remembered, *there.items())
    )


def interrupted(record: WorkerRecord, seen: Mapping[ServerName, AdminState | None]) -> list[ServerName]:
    """Return the servers that are still wanted, and that our unfinished commands left in maintenance."""
    retired = set(record.retired)
    return [
        name for name in record.in_transition if seen.get(name) is AdminState.MAINT and name not in retired
    ]


def begin(
    record: WorkerRecord, wanted: Collection[ServerName], present: Collection[ServerName]
) -> tuple[dict[ServerName, AdminState], WorkerRecord]:
    """Return the states with which servers begin that HAProxy lacks, and who has given them.

    All others begin as ready. One that is `present` in maintenance, but not in the file yet, was being added
    when this program died.
    """
    manual = {name: state for name, state in record.manual if name not in present}
    ours = [name for name in wanted if name not in manual]
    states = dict.fromkeys(ours, AdminState.DRAIN) | manual
    return states, replace(record, drained=tuple(dict.fromkeys((*record.drained, *ours))))
