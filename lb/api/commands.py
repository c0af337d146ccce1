"""The POST handlers of the control socket: freeze, unfreeze, rollback, drain and undrain."""

import logging
from collections.abc import Sequence
from dataclasses import dataclass
from http import HTTPStatus
from urllib.parse import unquote_to_bytes

import trio
from msgspec import to_builtins
from msgspec.structs import asdict

from gossip.errors import LocalProtocolError, os_reason
from gossip.serf.members import MemberStatus
from gossip.serving.http_message import Request, Response, Routes, as_json, error_response
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.files.history import History, HistoryEntry
from lb.haproxy.sync.applier import ConfigApplier, DesiredConfig
from lb.haproxy.sync.change_detector import ChangeDetector
from lb.haproxy.sync.status import GRACE
from lb.peers.drain_replication import DrainReplication
from lb.peers.drain_store import DrainStore, FullError
from lb.state_files.directory import SwapError
from lb.status.command_results import (
    BalancerOutcome,
    DrainResult,
    FreezeResult,
    RollbackResult,
    UnfreezeResult,
)
from lb.status.lost_passwords import warn_about_lost_passwords, warn_about_old_passwords
from lb.status.outcome import Outcomes

log = logging.getLogger("lb")

FREEZE, UNFREEZE, ROLLBACK = "/v1/freeze", "/v1/release", "/v1/rollback/"
DRAIN, UNDRAIN = "/v1/drain/", "/v1/undrain/"
LAST = "last"
"""Stands for the newest configuration in the history that differs from the current one."""
EVENT = {"event": "lb.command"}
ROLLBACK_TIMEOUT = 45.0
"""Seconds that ``gossip-lb rollback`` waits. After that, the rollback stays requested."""


@dataclass(frozen=True)
class CommandHandlers:
    """Executes an operator's commands on one load balancer, and reports what is true afterwards."""

    changes: ChangeDetector
    applier: ConfigApplier
    history: History
    drains: DrainStore
    exchange: DrainReplication
    outcomes: Outcomes

    @property
    def routes(self) -> Routes:
        """The handler for each method and path."""
        return {
            ("POST", FREEZE): self._freeze,
            ("POST", UNFREEZE): self._unfreeze,
            ("POST", ROLLBACK): self._roll_back,
            ("POST", DRAIN): self._drain,
            ("POST", UNDRAIN): self._drain,
        }

    async def _freeze(self, _request: Request) -> Response:
        try:
            await self.applier.begin_freeze("an operator froze it")
        except SwapError as error:
            return error_response(HTTPStatus.CONFLICT, f"cannot freeze: {error}")
        log.warning("frozen by a person", extra=EVENT)
        return _respond(await self.outcomes.of_backends())

    async def _unfreeze(self, _request: Request) -> Response:
        was_frozen = self.applier.freeze is not None
        running, desired = self.applier.running, self.applier.desired
        try:
            await self.applier.end_freeze()
        except OSError as error:
            return error_response(HTTPStatus.CONFLICT, f"cannot unfreeze: {os_reason(error)}")
        if was_frozen:
            log.warning("released by a person", extra=EVENT)
        warnings = warn_about_lost_passwords(running, desired.config if desired else None)
        problem = await wait_until_applied(self.applier)
        backends = asdict(await self.outcomes.of_backends())
        return _respond(UnfreezeResult(was_frozen=was_frozen, problem=problem, warnings=warnings, **backends))

    async def _roll_back(self, request: Request) -> Response:
        if reason := self.changes.mode.rollback_refusal:
            return error_response(HTTPStatus.CONFLICT, reason)
        wanted = request.path.removeprefix(ROLLBACK)
        await self.applier.wait_until_idle()  # a change in progress belongs in the history
        entries = await trio.to_thread.run_sync(self.history.entries)
        entry = _find(entries, wanted)
        if entry is None:
            reason = "there is no earlier file" if wanted == LAST else f"there is no change {wanted!r}"
            return error_response(HTTPStatus.NOT_FOUND, f"{reason}: see 'gossip-lb history'")
        content = await trio.to_thread.run_sync(self.history.content, entry)
        if content is None:
            return error_response(HTTPStatus.GONE, f"the file of change {entry.id} is no longer kept")
        config = await trio.to_thread.run_sync(parse_config, content)
        reason = f"an operator rolled back to change {entry.id}"
        log.warning("rolled back by a person", extra={**EVENT, "id": entry.id})
        running = self.applier.running
        try:
            problem = await self._restore(DesiredConfig(config, reason))
        except SwapError as error:
            return error_response(HTTPStatus.CONFLICT, f"cannot roll back, and nothing has changed: {error}")
        do = "'gossip-lb unfreeze' applies the settings again"
        warnings = warn_about_lost_passwords(running, config, do)
        warnings += warn_about_old_passwords(running, config, do)
        if problem:
            message = f"change {entry.id} is not in effect: {problem} (everything is frozen now)"
            return error_response(HTTPStatus.CONFLICT, "; ".join((message, *warnings)))
        backends = asdict(await self.outcomes.of_backends())
        return _respond(
            RollbackResult(id=entry.id, at=entry.at, reason=entry.reason, warnings=warnings, **backends)
        )

    async def _drain(self, request: Request) -> Response:
        """Drain or undrain a member's servers on all load balancers."""
        is_on = request.path.startswith(DRAIN)
        quoted_name = request.path.removeprefix(DRAIN if is_on else UNDRAIN)
        member = unquote_to_bytes(quoted_name).decode("utf-8", "surrogateescape")
        if not self.exchange.knows(member):
            reason = f"no member is called {member!r}: see the first column of 'gossip-lb status'"
            return error_response(HTTPStatus.NOT_FOUND, reason)
        record = self.drains.new_record(member, is_on=is_on)
        try:
            delivery = await self.exchange.publish(record)
        except FullError as error:
            return error_response(HTTPStatus.CONFLICT, f"nothing has changed: {error}")
        except (SwapError, LocalProtocolError) as error:
            until = ", and only until it restarts" if isinstance(error, SwapError) else ""
            reason = f"the command applies only at this balancer{until}: {error}; fix that and repeat it"
            return error_response(HTTPStatus.CONFLICT, reason)
        outcomes = await self.exchange.outcomes(record, delivery.accepted)
        result = DrainResult(
            member=member,
            drained=is_on,
            at=tuple(delivery.accepted),
            silent=(*delivery.silent, *delivery.rejected),
            rejected=tuple(delivery.rejected),
            failed=tuple(self.exchange.peers(MemberStatus.FAILED)),
            balancers=tuple(BalancerOutcome(name=name, **asdict(each)) for name, each in outcomes.items()),
        )
        return _respond(result)

    async def _restore(self, earlier: DesiredConfig) -> str | None:
        """Freeze, and apply an earlier configuration. Return why it is not in effect, or None if it is.

        Raises:
            SwapError: the freeze cannot be stored, and nothing has changed.
        """
        applier = self.applier
        await applier.begin_freeze(earlier.reason, roll_back_to=earlier)
        earlier_rejection = applier.rejected
        with trio.move_on_after(ROLLBACK_TIMEOUT):
            while applier.is_rolling_back:
                await applier.wait_for_round()
                if applier.rejected is not None and applier.rejected is not earlier_rejection:
                    return applier.rejected.reason  # HAProxy keeps the last configuration that worked
                if applier.status.needs_operator:
                    break
        return applier.status.problem if applier.is_rolling_back else None


async def wait_until_applied(applier: ConfigApplier) -> str:
    """Wait until HAProxy runs the desired configuration. Return why it does not, or "" if it does."""
    earlier_rejection = applier.rejected  # that configuration gets another attempt
    with trio.move_on_after(GRACE):
        await applier.wait_until_idle()  # the current round may have an older configuration
        applier.check_now()
        while True:
            await applier.wait_for_round()
            is_rejected = applier.rejected not in (None, earlier_rejection)
            if not applier.status.problem or applier.status.needs_operator or is_rejected or applier.freeze:
                break
    return applier.status.problem


def _respond(result: DrainResult | FreezeResult) -> Response:
    return as_json(to_builtins(result))


def _find(entries: Sequence[HistoryEntry], wanted: str) -> HistoryEntry | None:
    if wanted == LAST:
        return next((entry for entry in reversed(entries) if entry.digest != entries[-1].digest), None)
    return next((entry for entry in entries if str(entry.id) == wanted), None)
