"""The GET handlers of the control socket: ``gossip-lb status``, ``plan``, ``history`` and ``diff``."""

import re
from dataclasses import dataclass
from difflib import unified_diff
from functools import lru_cache
from http import HTTPStatus

import trio
from msgspec import to_builtins
from msgspec.structs import asdict

from gossip.errors import ConfigError
from gossip.serving.http_message import Request, Response, Routes, as_json, as_long_json, error_response
from lb.controller import Controller
from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.balancer import HAProxyBalancer
from lb.haproxy.config.parsed_config import ParsedConfig
from lb.haproxy.config.parser import DIGEST_VARIABLE, file_digest
from lb.haproxy.files.edit_backup import MAX_COMPARED_LINES
from lb.haproxy.files.history import History
from lb.haproxy.sync.applier import ConfigApplier
from lb.haproxy.sync.status import Blocker
from lb.haproxy.sync.target import SyncTarget
from lb.policy.decision import PolicyPhase
from lb.state_files.directory import SwapError
from lb.status.model import BalancerStatus, CommandStatus, Digests, Frozen
from lb.status.reporter import StatusReporter

STATUS, PLAN, HISTORY, DIFF = "/v1/status", "/v1/plan", "/v1/history", "/v1/diff/"
OK, HELD, BROKEN = "ok", "held", "broken"
"""The values of ``verdict``, which determines the exit code of ``gossip-lb status``."""

_DIGEST = re.compile(rb"^([ \t]*setenv \w+|# digest|# backends) [0-9a-f]{64}$", re.MULTILINE)
_PASSWORD = re.compile(r"\b(acl lb\.password|stats\s+auth|user\s.*?password)\s.*")
_cached_digest = lru_cache(maxsize=2)(file_digest)  # the file and the desired file rarely change


@dataclass(frozen=True)
class QueryHandlers:
    """Reports on one load balancer. No handler changes anything."""

    reporter: StatusReporter
    controller: Controller
    balancer: HAProxyBalancer
    applier: ConfigApplier
    target: SyncTarget
    history: History

    @property
    def routes(self) -> Routes:
        """The handler for each method and path."""
        return {
            ("GET", STATUS): self._status,
            ("GET", PLAN): self._plan,
            ("GET", HISTORY): self._changes,
            ("GET", DIFF): self._difference,
        }

    async def _status(self, _request: Request) -> Response:
        """Return the content of ``/v1/lb``, and the digests of haproxy.cfg, the worker and the plan."""
        status = await self.reporter.examine()
        digests = await self._digests()
        freeze = self.applier.freeze
        response = CommandStatus(
            **asdict(status),
            verdict=self._verdict(status, digests),
            digests=digests,
            frozen=None if freeze is None else Frozen(freeze.since, freeze.reason),
            drained=tuple(sorted(self.controller.decisions.drained_members)),
        )
        return await as_long_json(response)

    async def _digests(self) -> Digests:
        content, desired = await self._read_file(), self.applier.desired
        file = _cached_digest(content) if content else ""
        plan = _cached_digest(desired.content) if desired else ""
        worker = await self._running(desired.config.digest_variable if desired else DIGEST_VARIABLE)
        return Digests(file, worker, plan)

    async def _read_file(self) -> bytes:
        try:
            return await trio.to_thread.run_sync(self.target.file.read) or b""
        except SwapError:
            return b""

    async def _running(self, variable: str) -> str:
        try:
            return await self.target.haproxy.runtime.digest(variable) or ""
        except HAProxyError:
            return ""

    async def _runs(self, config: ParsedConfig) -> bool:
        """Return whether the worker runs `config`. haproxy.cfg has it earlier if the reload is delayed."""
        return await self._running(config.digest_variable) == file_digest(config.content)

    def _verdict(self, status: BalancerStatus, digests: Digests) -> str:
        if self.applier.freeze is not None:
            return HELD
        is_held = self.applier.status.blocker is Blocker.EXTERNAL_CHANGE
        if status.phase in (PolicyPhase.HELD, PolicyPhase.DEGRADED) or is_held:
            return HELD
        if status.problem or not digests.worker:
            return BROKEN
        only_fail = [each for each in status.backends if each.is_failing and not each.working]
        return HELD if status.unserved or only_fail else OK

    async def _plan(self, _request: Request) -> Response:
        """Return the next change of haproxy.cfg if nothing else happens, and the reason for it."""
        if not self.controller.has_begun:
            return error_response(
                HTTPStatus.SERVICE_UNAVAILABLE, "gossip-lb is starting: try again in a moment"
            )
        healths = {server.key: health for server, health in (await self.balancer.healths()).items()}
        forecast = await self.controller.forecast(healths)
        plan, changes, seconds = self.controller.decisions.plan, list[object](), 0.0
        if forecast is not None:
            plan, seconds = self.controller.plan_for(forecast.decision.members), forecast.seconds
            changes = [to_builtins(change) for change in forecast.decision.changes]
        present, desired = await self._read_file(), self.applier.desired
        if self.applier.status.blocker is Blocker.REJECTED_EDIT:  # gossip-lb never undoes that edit
            present = self.target.changes.expected or present
        try:
            content = self.balancer.preview(plan)
        except ConfigError as error:
            return error_response(HTTPStatus.CONFLICT, f"cannot render the next file: {error}")
        is_pending = desired is not None and (
            desired.content != present or not await self._runs(desired.config)
        )
        return as_json(
            {
                "changes": changes,
                "seconds": round(seconds, 1),
                "frozen": self.applier.freeze is not None,
                "decided": desired.reason if desired is not None and is_pending else "",
                "problem": str(self.applier.freeze or self.applier.status.fault(trio.current_time())),
                "unapplied_edit": await self.reporter.unapplied_edit(),
                "diff": await trio.to_thread.run_sync(unified, present, content, ("now", "next")),
            }
        )

    async def _changes(self, _request: Request) -> Response:
        """List the changes, oldest first."""
        entries = await trio.to_thread.run_sync(self.history.entries)
        return as_json({"changes": to_builtins(entries)})

    async def _difference(self, request: Request) -> Response:
        """Compare two configurations of the history (``ID-ID``), or one with its predecessor (``ID``)."""
        ids = request.path.removeprefix(DIFF).split("-")
        entries = await trio.to_thread.run_sync(self.history.entries)
        by_id = {str(entry.id): position for position, entry in enumerate(entries)}
        if unknown := [history_id for history_id in ids if history_id not in by_id] or ids[2:]:
            return error_response(
                HTTPStatus.NOT_FOUND, f"there is no change {unknown[0]!r}: see 'gossip-lb history'"
            )
        positions = [by_id[history_id] for history_id in ids]
        first, last = (positions[0] - 1, positions[0]) if len(positions) == 1 else positions
        contents = [
            await trio.to_thread.run_sync(self.history.content, entries[position]) if position >= 0 else b""
            for position in (first, last)
        ]
        if None in contents:
            lost = entries[first if contents[0] is None else last]
            return error_response(HTTPStatus.GONE, f"the file of change {lost.id} is no longer kept")
        names = (str(entries[first].id) if first >= 0 else "nothing", str(entries[last].id))
        before, after = (content or b"" for content in contents)
        return as_json({"diff": await trio.to_thread.run_sync(unified, before, after, names)})


def unified(before: bytes, after: bytes, names: tuple[str, str]) -> str:
    """Compare two versions of haproxy.cfg like ``diff -u``. Return "" if they are equal.

    Digests are masked, because they always differ. So are passwords and their hashes. This can be slow, so
    call it in a thread.
    """
    contents = (_DIGEST.sub(rb"\1 ...", text) for text in (before, after))
    old, new = (text.decode("utf-8", "replace").split("\n") for text in contents)
    if len(old) + len(new) > MAX_COMPARED_LINES:
        return f"too large to compare: {len(old)} lines before, {len(new)} lines after"
    return "\n".join(_PASSWORD.sub(r"\1 ...", line) for line in unified_diff(old, new, *names, lineterm=""))
