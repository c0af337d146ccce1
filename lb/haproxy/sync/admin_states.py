"""HAProxy's worker as we know it: which file it runs, and who gave its servers their states.

Both are kept beside the file, so that the next life of this program trusts the worker, and knows its own
drains from those of a person.
"""

import logging
import math
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator
from contextlib import contextmanager, suppress

import msgspec
import trio

from lb.haproxy.api.client import HAProxy
from lb.haproxy.api.command_socket import HAProxyError, UnreachableError
from lb.haproxy.api.runtime import WorkerIdentity
from lb.haproxy.api.servers_state import AdminState
from lb.haproxy.config.parser import ServerName, configured_servers, digest_variable, embedded_digest
from lb.haproxy.files.config_file import ConfigFile, content_digest
from lb.haproxy.files.directory import SwapError
from lb.haproxy.sync.admin_state_rules import begin, compare, interrupted
from lb.haproxy.sync.worker_record import (
    MAX_STATES,
    WorkerRecord,
    has_read,
    read_record,
    started_after_change,
    write_record,
)

log = logging.getLogger("lb.deploy.custody")  # by which earlier versions are filtered

MAX_PASSES = 5
"""Looks until every server has its state: during a reload, the old worker may answer once more."""
REVIEW_TIME = 0.5
"""Seconds for the decision who is drained in a worker that somebody else has made."""
LATE_COMMAND_TIME = 5.0
"""Seconds after HAProxy responds again in which it may still execute a command that timed out."""
ORDER = (AdminState.READY, AdminState.MAINT, AdminState.DRAIN)
"""A server that takes over from another must be there before that one goes."""


class Worker:
    """The worker behind `haproxy`, which reads `file`. Any task may call it at any time."""

    __slots__ = (
        "_file",
        "_haproxy",
        "_is_taking",
        "_present",
        "_record",
        "_unconfirmed",
        "_unconfirmed_until",
        "_writing",
        "changing",
        "drained",
        "needs_reload",
        "review",
    )

    def __init__(self, file: ConfigFile, haproxy: HAProxy) -> None:
        self.drained: frozenset[ServerName] = frozenset()  # the servers that get no new requests for us
        self.changing = trio.Lock()  # held while commands add, drain or delete servers
        self.review: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint  # makes `drained` up to date
        self.needs_reload: WorkerIdentity | None = None  # a worker in which a change of servers failed
        self._unconfirmed: set[ServerName] = set()  # named in commands whose reply did not arrive
        self._unconfirmed_until = math.inf
        self._file = file
        self._haproxy = haproxy
        self._record: WorkerRecord | None = None
        self._present: Collection[ServerName] | None = None  # at the last look; None before the first
        self._writing = trio.Lock()
        self._is_taking = False  # a new worker is about to begin with the states of a moment ago

    @property
    def has_drains(self) -> bool:
        """Whether a server that it had at the last look is drained for us."""
        return not self.drained.isdisjoint(self._present or ())

    async def known(self) -> WorkerRecord:
        """Return what is recorded about the worker."""
        if self._record is None:
            stored = await trio.to_thread.run_sync(read_record, self._file)
            self._record = self._record or stored  # another task may have read and amended it meanwhile
        return self._record

    async def doubt(self, content: bytes) -> str:
        """Return why a worker that shows the right digest is not trusted, "" if it is."""
        identity = await self._haproxy.identity()
        record = await self.known()
        if identity is not None and identity == self.needs_reload:
            return "a change of its servers did not complete"
        if record.is_about(identity, content):
            return ""
        if identity is not None and await trio.to_thread.run_sync(has_read, identity, content, self._file):
            await self._remember(identity, content)
            return ""
        processes = await self._haproxy.processes()
        if identity is not None and processes is not None and processes.reloads == 0:
            is_newer = await trio.to_thread.run_sync(
                started_after_change, processes.master, self._file.target
            )
            if is_newer and processes.worker == identity.pid:
                await self._remember(identity, content)
                return ""
        return "haproxy was reloaded or started by somebody else"

    async def shows(self, content: bytes) -> bool:
        """Return whether the worker says that it runs `content`; an edited file may still say so."""
        digest = embedded_digest(content)
        with suppress(HAProxyError):
            return digest is not None and digest == await self._haproxy.runtime.digest(
                digest_variable(content)
            )
        return False

    async def take(self, content: bytes) -> float:
        """Make HAProxy run `content`, by a reload unless its worker is known to come from it.

        Raises:
            HAProxyError: as `HAProxy.take`.
        """
        must_reload = bool(await self.doubt(content))
        with suppress(HAProxyError):
            await self.correct_states()  # what a person has just set is in the new worker, too
        before = await trio.to_thread.run_sync(self._file.read_good)
        states = await self.first_states()
        self._is_taking = True
        try:
            taken = await self._haproxy.take(content, before, states, must_reload=must_reload)
        finally:
            self._is_taking = False
        identity = await self._haproxy.identity()
        is_same = await trio.to_thread.run_sync(self._file.read) == content
        if identity is not None and identity.pid == taken.worker and is_same:
            await self._remember(identity, content)
        return taken.seconds

    async def first_states(self) -> dict[ServerName, AdminState]:
        """Return the states with which servers begin that HAProxy lacks; all others begin as ready."""
        states, record = begin(await self.known(), self.drained, self._present or ())
        await self.amend(drained=record.drained)
        return states

    async def correct_states(self) -> dict[ServerName, AdminState]:
        """Give each server the state that it should have, by our word or by a person's; return what was set.

        Raises:
            HAProxyError: the worker does not answer, refuses, or never reaches this state.
        """
        async with self.changing:
            return await self.correct_now()

    async def correct_now(self) -> dict[ServerName, AdminState]:
        """Do as `correct_states`, for one who holds `changing`."""
        done: dict[ServerName, AdminState] = {}
        is_reviewed = False
        for _ in range(MAX_PASSES):
            before = await self.known()
            found = await self._haproxy.runtime.look()
            is_new = found.worker != (before.seen or before.worker)
            there = () if is_new else found.states if self._present is None else self._present
            back = found.states.keys() - set(there)
            commands, record = compare(before, found.states, self.drained, back)
            record = self._with_possible_states(before, record)
            if is_new and not is_reviewed and self.drained & commands.keys():
                # Who serves on may have been chosen for a server that this worker does not have.
                with trio.move_on_after(REVIEW_TIME):
                    await self.review()
                is_reviewed = True
                continue
            # First: after a crash, our drains would be taken for a person's.
            seen = before.seen if commands else found.worker
            await self.amend(
                drained=record.drained, manual=record.manual, in_transition=record.in_transition, seen=seen
            )
            if dropped := dict(before.manual).keys() - dict(record.manual).keys() - found.states.keys():
                extra = {"servers": len(dropped), "first": str(min(dropped)), "limit": MAX_STATES}
                log.warning("manual states of removed servers dropped", extra=extra)
            await self._haproxy.runtime.enable_checks(interrupted(before, found.states))
            if not commands:
                self._present = found.states.keys() - set(before.retired)
                return done
            for state in ORDER:
                names = [name for name, wanted in commands.items() if wanted is state]
                with self.commanding(names):
                    await self._haproxy.runtime.set_states(names, state)
            done |= commands
        name = next(iter(done))
        raise HAProxyError(f"haproxy does not keep the state of {name}: somebody else is changing it")

    @contextmanager
    def commanding(self, servers: Iterable[ServerName]) -> Iterator[None]:
        """Wrap commands that set the states of `servers`. If no reply arrives, they may still be executed."""
        try:
            yield
        except UnreachableError:
            self._unconfirmed.update(servers)
            self._unconfirmed_until = math.inf  # until HAProxy responds again
            raise

    def _with_possible_states(self, before: WorkerRecord, after: WorkerRecord) -> WorkerRecord:
        """Return `after` with those of our states in `before` that HAProxy does not show now, but still may.

        A reload in progress restores the states of a moment ago, and a command that timed out can run late.
        Call this method only when HAProxy has just responded.
        """
        now = trio.current_time()
        self._unconfirmed_until = min(self._unconfirmed_until, now + LATE_COMMAND_TIME)
        if now >= self._unconfirmed_until:
            self._unconfirmed.clear()

        def merged(old: Iterable[ServerName], new: Iterable[ServerName]) -> tuple[ServerName, ...]:
            possible = [name for name in old if self._is_taking or name in self._unconfirmed]
            return tuple(dict.fromkeys((*possible, *new)))

        return msgspec.structs.replace(
            after,
            drained=merged(before.drained, after.drained),
            in_transition=merged(before.in_transition, after.in_transition),
        )

    async def recall(self, content: bytes) -> bool:
        """Return whether servers of `content`, which HAProxy runs, were to be deleted: they stay.

        They had left, and were back before the file could change.
        """
        record = await self.known()
        there = {place.name for place in configured_servers(content)} if record.retired else set()
        back = tuple(name for name in record.retired if name in there)
        if back:
            rest = tuple(name for name in record.retired if name not in there)
            ours = [name for name in back if name not in dict(record.manual)]
            await self.amend(retired=rest, drained=tuple(dict.fromkeys((*record.drained, *ours))))
        return bool(back)

    async def delete_retired(self) -> None:
        """Delete the servers that are no longer in the file and have no requests any more.

        Raises:
            HAProxyError: the worker does not answer.
        """
        if (await self.known()).retired:
            async with self.changing:
                retired = (await self.known()).retired
                with self.commanding(retired):
                    await self._haproxy.runtime.delete(retired)
                present = {row.place.name for row in await self._haproxy.runtime.servers()}
                retired = (await self.known()).retired
                await self.amend(retired=tuple(name for name in retired if name in present))

    async def _remember(self, worker: WorkerIdentity, content: bytes) -> None:
        """Record a worker that has read the file itself."""
        await self.amend(worker=worker, content=content_digest(content), coming="", retired=())

    async def amend(self, **changes: object) -> None:
        """Change what is recorded about the worker."""
        record: WorkerRecord = msgspec.structs.replace(await self.known(), **changes)
        if record == self._record:
            return
        self._record = record
        async with self._writing:  # two tasks write; the last write must have the latest record
            try:
                await trio.to_thread.run_sync(write_record, self._file, self._record)
            except SwapError as error:
                log.warning("cannot record the worker", extra={"reason": str(error)})
