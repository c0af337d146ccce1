"""Who gave each server of the worker its state, we or a person, and which states have to change. Pure.

What a person sets at HAProxy itself (``set server … state maint`` or ``drain``) comes first, and lasts until
he ends it. HAProxy forgets it when the server leaves its configuration, as one does whose host reboots, and
when somebody else reloads or restarts it: then the server gets it again.
"""

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from lb.deploy.worker_record import MAX_STATES, WorkerRecord
from lb.haproxy.config_text import ServerName
from lb.haproxy.server_state import AdminState


def compare(
    record: WorkerRecord,
    seen: Mapping[ServerName, AdminState | None],
    wanted: Collection[ServerName],
    back: Collection[ServerName],
) -> tuple[dict[ServerName, AdminState], WorkerRecord]:
    """Return the states to set in a worker that has those `seen`, and who has given states then.

    Drained are the servers `wanted` so, and those that left the file but may have requests. Those that are
    `back` may have lost what a person had set.
    """
    ours, manual, retired = set(record.drained), dict(record.manual), set(record.retired)
    away = {name: state for name, state in manual.items() if name not in seen or name in retired}
    # Those that are away may be back drained, as a reload that has begun gives them their states.
    ended = [name for name in record.drained if name not in seen and name not in wanted][-MAX_STATES:]
    drained = [name for name in (*ended, *wanted) if name not in seen and name not in manual]
    there: dict[ServerName, AdminState] = {}
    commands: dict[ServerName, AdminState] = {}
    for name, state in seen.items():
        if state is None:  # disabled in the file
            continue
        wish: AdminState
        if state is AdminState.MAINT or (state is AdminState.DRAIN and name not in ours):
            wish, is_ours = state, False
        elif name in manual and name not in retired and name in back:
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
    return commands, replace(record, drained=tuple(drained), manual=(*remembered, *there.items()))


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
