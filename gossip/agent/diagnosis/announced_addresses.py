"""Logs a warning about members that cannot be reached at the address that they advertise.

An agent behind NAT, for example in a container on another host, advertises the container's private address by
default. It can still join, because its packets arrive from the host's address. But no other member can then
reach the agent, or the server that runs alongside it.
"""

import logging
from collections.abc import Sequence

from gossip.agent.node.symptoms import Symptoms
from gossip.serf.effects import Effect, MemberFailed, MemberSuspected
from gossip.serving.log.rate_limit import LogRateLimiter

log = logging.getLogger("gossip.agent")


class AnnouncedAddresses:
    """Warns when a suspected or failed member has sent pings from an address that it does not advertise."""

    def __init__(self, symptoms: Symptoms) -> None:
        self._symptoms = symptoms
        self._complaints = LogRateLimiter()

    def observe(self, effects: Sequence[Effect], now: float) -> None:
        """Check the suspicions and failures in a batch of the node's effects."""
        for effect in effects:
            if not isinstance(effect, MemberSuspected | MemberFailed):
                continue
            member = effect.member
            source, _ = self._symptoms.elsewhere.get(member.name, (None, 0.0))
            if source is None or (held := self._complaints.admit(member.name, now)) is None:
                continue
            log.warning(
                "member does not answer at the address that it announces",
                extra={
                    "member": member.name,
                    "addr": member.address,
                    "source": source.host,
                    "remedy": f"start its agent with --advertise {source.host}, and publish its ports there",
                    "withheld": held,
                },
            )
