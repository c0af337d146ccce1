"""Answers a person's questions about the balancer; nothing here changes anything."""

from __future__ import annotations

from http import HTTPStatus
from typing import TYPE_CHECKING

import trio
from msgspec import to_builtins

from gossip.agent.http.message import Request, Response, as_json, refusal
from gossip.errors import ConfigError
from lb.api.diff import unified
from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.config.parser import digest_variable, file_digest
from lb.haproxy.files.directory import SwapError
from lb.policy.decision import PolicyPhase

if TYPE_CHECKING:
    from gossip.agent.http.message import Routes
    from lb.controller import Controller
    from lb.haproxy.api.runtime import RuntimeApi
    from lb.haproxy.balancer import HAProxyBalancer
    from lb.haproxy.files.history import History, HistoryEntry
    from lb.haproxy.sync.applier import ConfigApplier
    from lb.status.reporter import StatusReporter

STATUS, PLAN, HISTORY, DIFF = "/v1/status", "/v1/plan", "/v1/history", "/v1/diff/"
OK, HELD, BROKEN = "ok", "held", "broken"
"""Verdicts, for the exit code of ``gossip-lb status``."""


class QueryHandlers:
    """Handlers for the socket of one balancer."""

    def __init__(
        self,
        overview: StatusReporter,
        controller: Controller,
        balancer: HAProxyBalancer,
        deployment: ConfigApplier,
        runtime: RuntimeApi,
        history: History,
    ) -> None:
        self._overview = overview
        self._controller = controller
        self._balancer = balancer
        self._deployment = deployment
        self._runtime = runtime
        self._history = history

    @property
    def routes(self) -> Routes:
        """What is asked for where."""
        return {
            ("GET", STATUS): self._status,
            ("GET", PLAN): self._plan,
            ("GET", HISTORY): self._changes,
            ("GET", DIFF): self._difference,
        }

    async def _status(self, _request: Request) -> Response:
        """Tell what ``/v1/lb`` tells, and the digests of file, worker and plan."""
        told = await self._overview.read()
        digests = await self._digests()
        frozen = to_builtins(self._deployment.pause.freeze)
        verdict = self._verdict(told, digests)
        drained = sorted(self._overview.drained())
        return as_json({**told, "verdict": verdict, "digests": digests, "frozen": frozen, "drained": drained})

    async def _digests(self) -> dict[str, str]:
        """Return the digest of each, "" if there is none."""
        content, goal = await self._read_file(), self._deployment.goal
        return {
            "file": file_digest(content) if content else "",
            "worker": await self._running(goal.content if goal else b""),
            "plan": file_digest(goal.content) if goal else "",
        }

    async def _read_file(self) -> bytes:
        try:
            return await trio.to_thread.run_sync(self._deployment.custody.file.read) or b""
        except SwapError:
            return b""

    async def _running(self, content: bytes) -> str:
        try:
            return await self._runtime.digest(digest_variable(content)) or ""
        except HAProxyError:
            return ""

    async def _runs(self, content: bytes) -> bool:
        """Return whether the worker runs `content`; the file has it earlier, while a reload is delayed."""
        return await self._running(content) == file_digest(content)

    def _verdict(self, told: dict[str, object], digests: dict[str, str]) -> str:
        if self._deployment.pause.freeze is not None:
            return HELD
        if told["phase"] in (PolicyPhase.HELD, PolicyPhase.DEGRADED) or self._deployment.is_held:
            return HELD
        if told["problem"] or not digests["worker"]:
            return BROKEN
        return HELD if told["unserved"] else OK

    async def _plan(self, _request: Request) -> Response:
        """Tell what the next change of the file would be if nothing else happened, and why."""
        decisions = self._controller.decisions
        if not decisions.has_begun:
            return refusal(HTTPStatus.SERVICE_UNAVAILABLE, "the balancer is starting: ask again in a moment")
        healths = {server.key: health for server, health in (await self._balancer.healths()).items()}
        rehearsal = decisions.rehearsal(healths, trio.current_time())
        coming = await trio.to_thread.run_sync(rehearsal)
        plan, changes, seconds = decisions.plan, list[object](), 0.0
        if coming is not None:
            plan, seconds = decisions.plan_for(coming.decision.members), coming.seconds
            changes = [to_builtins(change) for change in coming.decision.changes]
        present, goal = await self._read_file(), self._deployment.goal
        if self._deployment.refused_edit:  # it is the owner's to mend: nothing here undoes it
            present = self._deployment.custody.left or present
        try:
            content = self._balancer.preview(plan)
        except ConfigError as error:
            return refusal(HTTPStatus.CONFLICT, f"cannot render the next file: {error}")
        is_undone = goal is not None and (goal.content != present or not await self._runs(goal.content))
        return as_json(
            {
                "changes": changes,
                "seconds": round(seconds, 1),
                "frozen": self._deployment.pause.freeze is not None,
                "decided": goal.reason if goal is not None and is_undone else "",
                "problem": self._deployment.pause.words or self._overview.lasting_problem(),
                "diff": await trio.to_thread.run_sync(unified, present, content, ("now", "next")),
            }
        )

    async def _changes(self, _request: Request) -> Response:
        """List the changes, oldest first."""
        entries = await trio.to_thread.run_sync(self._history.entries)
        return as_json({"changes": to_builtins(entries)})

    async def _difference(self, request: Request) -> Response:
        """Compare two files of the history, or one with the file before it: `."""
        words = request.path.removeprefix(DIFF).split("-")
        entries = await trio.to_thread.run_sync(self._history.entries)
        by_id = {str(entry.id): place for place, entry in enumerate(entries)}
        if unknown := [word for word in words if word not in by_id] or words[2:]:
            return refusal(
                HTTPStatus.NOT_FOUND, f"there is no change {unknown[0]!r}: see 'gossip-lb history'"
            )
        places = [by_id[word] for word in words]
        first, last = (places[0] - 1, places[0]) if len(places) == 1 else places
        contents = [await self._content(entries[place]) if place >= 0 else b"" for place in (first, last)]
        if None in contents:
            lost = entries[first if contents[0] is None else last]
            return refusal(HTTPStatus.GONE, f"the file of change {lost.id} is no longer kept")
        names = (str(entries[first].id) if first >= 0 else "nothing", str(entries[last].id))
        before, after = (content or b"" for content in contents)
        return as_json({"diff": await trio.to_thread.run_sync(unified, before, after, names)})

    async def _content(self, entry: HistoryEntry) -> bytes | None:
        return await trio.to_thread.run_sync(self._history.content, entry)
