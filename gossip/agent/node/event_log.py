"""Logs a node's member events, and rate-limited warnings about misbehaving peers."""

import logging
from collections.abc import Callable

from gossip.agent.node.envelope import KEY_REMEDY
from gossip.serf.effects import (
    MemberEvent,
    MemberFailed,
    MemberJoined,
    MemberLeaving,
    MemberLeft,
    MemberReaped,
    MemberSuspected,
    MemberUpdated,
    PushPullReceived,
    QueueDeep,
    SuspicionConfirmed,
    SuspicionRefuted,
    UserEventReceived,
)
from gossip.serf.members import SerfMember
from gossip.serving.log.rate_limit import LineBudget, LogRateLimiter
from gossip.swim.effects import MessageRejected, NameConflict
from gossip.swim.evidence import Evidence
from gossip.wire.address import Address

log = logging.getLogger("gossip.agent")

Reported = MemberEvent | MessageRejected | NameConflict | UserEventReceived | PushPullReceived | QueueDeep


class MemberEventLog:
    """Writes the log of one node."""

    def __init__(self) -> None:
        self._log_limiter = LogRateLimiter()
        self._budget = LineBudget()
        self._template: logging.LogRecord | None = None
        self._template_at = 0.0

    @property
    def withheld(self) -> int:
        """How many lines about members and events were withheld."""
        return self._budget.withheld

    def report_withheld(self, now: float) -> None:
        """Log the number of lines withheld in the last period, if it is over."""
        for kind, member, lines in self._budget.end_period(now):
            log.warning("log lines withheld", extra={"of": kind, "member": member, "lines": lines})

    def complain(self, peer: str, reason: str, now: float) -> None:
        """Log a protocol violation by `peer` (host:port), at most once a minute for each host."""
        held = self._log_limiter.admit(peer.rpartition(":")[0], now)
        if held is not None:
            log.warning(
                "peer violated the protocol", extra={"peer": peer, "reason": reason, "withheld": held}
            )

    def report_public_peer(self, peer: Address, now: float) -> None:
        """Log that `peer` is not served, at most once a minute for all peers, because most are scanners."""
        if (held := self._log_limiter.admit("public peer", now)) is not None:
            log.warning(
                "ignoring a peer with a public address, because this agent has no key",
                extra={"peer": peer, "remedy": KEY_REMEDY, "withheld": held},
            )

    def report_address_reuse(
        self, here: Address, members: Callable[[], list[SerfMember]], now: float
    ) -> None:
        """Log which other member is advertised at this agent's address `here`, at most once a minute.

        Usually that member is this agent under a former name, which the cluster has not yet marked as failed.
        """
        if self._log_limiter.admit("own address", now) is not None:
            _me, *others = members()
            names = [each.name for each in others if each.address == here]
            log.info(
                "another name is announced at this agent's address",
                extra={"member": ",".join(names), "addr": here},
            )

    def report_key(self, peer: str, keys: tuple[str, str], now: float) -> None:
        """Log that a peer's primary key differs from ours, at most once a minute for each host."""
        if self._log_limiter.admit(f"key {peer.rpartition(':')[0]}", now) is not None:
            primary, used = keys
            log.warning(
                "peer encrypts with a different key", extra={"peer": peer, "key": used, "ours": primary}
            )

    def report_tcp_only(self, member: str, address: Address, now: float) -> None:
        """Log that a probe was acked over TCP but not over UDP, at most once a minute for each member."""
        held = self._log_limiter.admit(f"udp {member}", now)
        if held is not None:
            remedy = f"allow UDP to port {address.port} in both directions, or run 'gossip doctor'"
            log.warning(
                "member responds over TCP but not over UDP",
                extra={"member": member, "addr": address, "remedy": remedy, "withheld": held},
            )

    def report(self, effect: Reported, now: float) -> None:
        """Log one effect."""
        match effect:
            case _ if isinstance(effect, UserEventReceived):  # a class pattern is slower
                self._report_event(effect, now)
            case _ if isinstance(effect, MemberEvent):  # thousands can come at once
                self._report_member(effect, now)
            case MessageRejected():
                self.complain(effect.source, effect.reason, now)
            case NameConflict():
                self._report_conflict(effect, now)
            case PushPullReceived():
                log.debug("push/pull", extra={"rows": len(effect.nodes), "initiated": effect.initiated})
            case QueueDeep():
                self._report_queue(effect)

    def _report_event(self, effect: UserEventReceived, now: float) -> None:
        if not log.isEnabledFor(logging.DEBUG):
            return
        event = effect.event
        self.report_withheld(now)
        if self._budget.admit("user event", event.name):
            log.debug("user event", extra={"event": event.name, "ltime": event.ltime})

    def _report_member(self, effect: MemberEvent, now: float) -> None:
        text = _TEXTS[type(effect)]
        self.report_withheld(now)
        if not self._budget.admit(text, effect.member.name) or not log.isEnabledFor(logging.INFO):
            return
        # Making a record costs as much as formatting it, so the lines of one moment copy the same record.
        if self._template is None or now != self._template_at:
            file, line, function, _ = log.findCaller()
            self._template = log.makeRecord(log.name, logging.INFO, file, line, text, (), None, function)
            self._template_at = now
        record = object.__new__(type(self._template))
        record.__dict__ = {**vars(self._template), "msg": text, **_fields(effect)}
        log.handle(record)

    def _report_queue(self, effect: QueueDeep) -> None:
        """Log that a broadcast queue is long or full. The core checks each queue every 30 s."""
        fields = {"queue": effect.queue, "depth": effect.depth}
        if effect.dropped:
            log.warning("broadcast queue is full: dropping", extra=fields | {"dropped": effect.dropped})
        else:
            log.warning("broadcast queue is deep", extra=fields)

    def _report_conflict(self, conflict: NameConflict, now: float) -> None:
        held = self._log_limiter.admit(f"name {conflict.name}", now)
        if held is not None:
            fields = {"member": conflict.name, "addr": conflict.mine, "other": conflict.theirs}
            log.error("two agents use the same name", extra=fields | {"withheld": held})


_TEXTS: dict[type[MemberEvent], str] = {
    MemberJoined: "member joined",
    MemberUpdated: "member updated",
    MemberSuspected: "member suspected",
    SuspicionConfirmed: "suspicion confirmed",
    SuspicionRefuted: "suspicion refuted",
    MemberLeaving: "member leaving",
    MemberLeft: "member left",
    MemberFailed: "member failed",
    MemberReaped: "member reaped",
}


def _fields(effect: MemberEvent) -> dict[str, object]:
    """Return the keys and values of the log line about `effect`."""
    member = effect.member
    fields: dict[str, object] = {"member": member.name, "addr": member.address}
    if type(effect) is MemberSuspected and effect.reporter:
        fields["reporter"] = effect.reporter
    elif type(effect) is SuspicionConfirmed:
        fields["reporter"] = effect.evidence.reporter
    elif type(effect) is MemberFailed:
        fields |= _evidence_fields(effect.evidence)
    return fields


def _evidence_fields(evidence: Evidence) -> dict[str, object]:
    """Return the evidence for a failure as keys and values of a log line; empty ones are left out."""
    probe = evidence.probe
    fields: dict[str, object] = {
        "reporter": evidence.reporter,
        "suspected_by": evidence.accuser,
        "witnesses": ",".join(evidence.witnesses),
        "relays": ",".join(probe.relays) if probe else "",
        "relays_answered": ",".join(probe.nacked) if probe else "",
    }
    return {name: field for name, field in fields.items() if field}
