"""Carries out what a person tells the balancer: freeze, release, roll back, drain a server."""

from __future__ import annotations

import logging
from http import HTTPStatus
from typing import TYPE_CHECKING
from urllib.parse import unquote_to_bytes

import trio
from msgspec import to_builtins

from gossip.agent.http.message import Request, Response, as_json, refusal
from gossip.errors import LocalProtocolError, os_reason
from lb.haproxy.files.directory import SwapError
from lb.haproxy.sync.desired import DesiredConfig
from lb.operator_drain.store import FullError
from lb.status.reporter import GRACE

if TYPE_CHECKING:
    from collections.abc import Sequence

    from gossip.agent.http.message import Routes
    from lb.haproxy.balancer import HAProxyBalancer
    from lb.haproxy.files.history import History, HistoryEntry
    from lb.haproxy.sync.applier import ConfigApplier
    from lb.operator_drain.replication import DrainReplication
    from lb.operator_drain.store import DrainStore
    from lb.status.outcome import Outcomes

log = logging.getLogger("lb")

FREEZE, RELEASE, ROLLBACK = "/v1/freeze", "/v1/release", "/v1/rollback/"
DRAIN, UNDRAIN = "/v1/drain/", "/v1/undrain/"
LAST = "last"
"""Stands for the latest file that differs from the present one."""
EVENT = {"event": "lb.command"}
PATIENCE = 45.0
"""Seconds that a person waits for an earlier file; then it is still wanted, and he is told why it waits."""


class CommandHandlers:
    """Handlers for the socket of one balancer."""

    def __init__(
        self,
        balancer: HAProxyBalancer,
        deployment: ConfigApplier,
        history: History,
        drains: DrainStore,
        exchange: DrainReplication,
        outcomes: Outcomes,
    ) -> None:
        self._outcomes = outcomes
        self._drains = drains
        self._exchange = exchange
        self._balancer = balancer
        self._deployment = deployment
        self._history = history

    @property
    def routes(self) -> Routes:
        """What is asked for where."""
        return {
            ("POST", FREEZE): self._freeze,
            ("POST", RELEASE): self._release,
            ("POST", ROLLBACK): self._roll_back,
            ("POST", DRAIN): self._drain,
            ("POST", UNDRAIN): self._drain,
        }

    async def _freeze(self, _request: Request) -> Response:
        try:
            await self._deployment.pause.begin("a person froze it")
        except SwapError as error:
            return refusal(HTTPStatus.CONFLICT, f"cannot freeze: {error}")
        self._deployment.retry()
        log.warning("frozen by a person", extra=EVENT)
        return as_json({"frozen": True, **await self._outcomes.of_backends()})

    async def _release(self, _request: Request) -> Response:
        was_frozen = self._deployment.pause.freeze is not None
        try:
            await self._deployment.pause.end()
        except OSError as error:
            return refusal(HTTPStatus.CONFLICT, f"cannot release: {os_reason(error)}")
        self._deployment.retry()
        if was_frozen:
            log.warning("released by a person", extra=EVENT)
        problem = await self._wait_for_goal()
        return as_json(
            {
                "frozen": False,
                "was_frozen": was_frozen,
                "problem": problem,
                **await self._outcomes.of_backends(),
            }
        )

    async def _wait_for_goal(self) -> str:
        """Wait until HAProxy runs the desired configuration; return why it does not, "" if it does."""
        deployment = self._deployment
        earlier_refusal = deployment.refusal  # `retry` gives that configuration another attempt
        with trio.move_on_after(GRACE):
            while True:
                await deployment.pause.wait_turn()
                is_blocked = deployment.is_degraded or deployment.is_held or deployment.refused_edit
                if not deployment.problem or is_blocked or deployment.refusal not in (None, earlier_refusal):
                    break
        return deployment.refused_edit or deployment.problem

    async def _roll_back(self, request: Request) -> Response:
        if self._deployment.custody.is_shared:
            reason = "the file has an owner besides this balancer: undo the edit in the file"
            return refusal(HTTPStatus.CONFLICT, reason)
        wanted = request.path.removeprefix(ROLLBACK)
        await self._deployment.pause.wait_calm()  # what is being changed belongs to the history as well
        entries = await trio.to_thread.run_sync(self._history.entries)
        entry = _find(entries, wanted)
        if entry is None:
            reason = "there is no earlier file" if wanted == LAST else f"there is no change {wanted!r}"
            return refusal(HTTPStatus.NOT_FOUND, f"{reason}: see 'gossip-lb history'")
        content = await trio.to_thread.run_sync(self._history.content, entry)
        if content is None:
            return refusal(HTTPStatus.GONE, f"the file of change {entry.id} is no longer kept")
        reason = f"a person went back to change {entry.id}"
        log.warning("rolled back by a person", extra={**EVENT, "id": entry.id})
        try:
            problem = await self._put_back(DesiredConfig(content, reason))
        except SwapError as error:
            return refusal(HTTPStatus.CONFLICT, f"cannot roll back, and nothing has changed: {error}")
        if problem:
            words = f"change {entry.id} is not in effect: {problem} (everything is frozen now)"
            return refusal(HTTPStatus.CONFLICT, words)
        change = {"id": entry.id, "at": entry.at, "reason": entry.reason}
        return as_json({"frozen": True, **change, **await self._outcomes.of_backends()})

    async def _drain(self, request: Request) -> Response:
        """Take a member's server out of service at all balancers, or bring it back."""
        is_on = request.path.startswith(DRAIN)
        word = request.path.removeprefix(DRAIN if is_on else UNDRAIN)
        member = unquote_to_bytes(word).decode("utf-8", "surrogateescape")
        if not self._exchange.knows(member):
            reason = f"no member is called {member!r}: see the first column of 'gossip-lb status'"
            return refusal(HTTPStatus.NOT_FOUND, reason)
        record = self._drains.say(member, is_on=is_on)
        try:
            delivery = await self._exchange.tell(record)
        except FullError as error:
            return refusal(HTTPStatus.CONFLICT, f"nothing has changed: {error}")
        except (SwapError, LocalProtocolError) as error:
            until = ", and only until it restarts" if isinstance(error, SwapError) else ""
            reason = f"the command applies only at this balancer{until}: {error}; fix that and repeat it"
            return refusal(HTTPStatus.CONFLICT, reason)
        outcomes = await self._exchange.outcomes(record, delivery.accepted)
        return as_json(
            {
                "member": member,
                "drained": is_on,
                "at": delivery.accepted,
                "silent": delivery.silent + delivery.rejected,
                "rejected": delivery.rejected,
                "failed": self._exchange.failed_peers(),
                "balancers": [{"name": name, **to_builtins(each)} for name, each in outcomes.items()],
            }
        )

    async def _put_back(self, earlier: DesiredConfig) -> str:
        """Freeze, and bring an earlier file into effect; return why it is not, "" if it is.

        Raises:
            SwapError: there is no freeze, and nothing has changed.
        """
        deployment, pause = self._deployment, self._deployment.pause
        await pause.begin(earlier.reason)
        self._balancer.forget_leavers()
        pause.earlier = earlier
        deployment.retry()
        known = deployment.refusal
        with trio.move_on_after(PATIENCE):
            while pause.earlier is earlier:
                await pause.wait_turn()
                if deployment.refusal is not None and deployment.refusal is not known:
                    pause.earlier = None  # HAProxy has the last file that worked
                    return deployment.refusal.reason
                if deployment.is_degraded or deployment.is_held:
                    return deployment.problem
        return deployment.problem if pause.earlier is earlier else ""


def _find(entries: Sequence[HistoryEntry], wanted: str) -> HistoryEntry | None:
    if wanted == LAST:
        return next((entry for entry in reversed(entries) if entry.digest != entries[-1].digest), None)
    return next((entry for entry in entries if str(entry.id) == wanted), None)
