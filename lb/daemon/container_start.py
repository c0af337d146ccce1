"""Keeps requests away from the previous run's addresses after a start of the HAProxy container.

Docker hands out addresses in the order of the starts, so an address in the stored haproxy.cfg may now belong
to another application. The image therefore creates `MARKER_NAME`, and starts HAProxy when that file is gone.
Meanwhile gossip-lb joins the cluster. A server that no live agent advertises then starts in maintenance.
That needs no change of haproxy.cfg, so it also works during a freeze.

If no agent advertises any server, gossip itself may be broken. The previous servers are then used, provided
that they have accepted connections for so long that a working agent would have joined.
"""

import logging
from collections.abc import Collection, Iterable, Mapping
from contextlib import suppress

import trio

from gossip.agent.agent import Agent
from gossip.serf.members import MemberStatus
from lb.controller import Controller
from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.config.parser import ServerAddress
from lb.haproxy.sync.restore import listed_registrations
from lb.haproxy.sync.target import SyncTarget
from lb.policy.members import MemberState, read_member
from lb.policy.observations import fact_of
from lb.policy.plan import Registration
from lb.policy.view import ServerName
from lb.system.probes import find_accepting

log = logging.getLogger("lb")

MARKER_NAME = ".lb.starting"
JOIN_TIMEOUT = 3.0
"""Seconds to wait for an agent, both before and after the previous servers' ports are probed."""
JOIN_POLL_INTERVAL = 0.05
RECHECK_INTERVAL = 0.25

Endpoint = tuple[str, str, int]
"""A backend, a host and a port."""


class ContainerStart:
    """Verifies the servers in haproxy.cfg. Call `verify` before HAProxy starts, and `follow` afterwards."""

    def __init__(self, target: SyncTarget, controller: Controller) -> None:
        self._target = target
        self._controller = controller
        self._marker = target.file.directory / MARKER_NAME
        self._unadvertised: Mapping[ServerAddress, Endpoint] = {}

    @property
    def is_pending(self) -> bool:
        """Whether the image waits for `verify` before it starts HAProxy."""
        return self._marker.exists()

    async def verify(self, agent: Agent) -> tuple[Registration, ...]:
        """Let HAProxy start, and return those of the previous servers that get requests."""
        content = await trio.to_thread.run_sync(self._target.file.read)
        decisions = self._controller.decisions
        previous = listed_registrations(content or b"", decisions.config)
        trusted = await self._trusted_endpoints(agent, previous) if previous else set()
        undrained = (each for each in previous if each.member not in decisions.drained_members)
        verified = {each for each in undrained if each.endpoint in trusted}
        self._unadvertised = {_address_of(each): each.endpoint for each in previous if each not in verified}
        await self._target.admin_states.start_in_maintenance(self._unadvertised)
        self._marker.unlink(missing_ok=True)
        return tuple(verified)

    async def _trusted_endpoints(self, agent: Agent, previous: Collection[Registration]) -> set[Endpoint]:
        if members := await self._wait_for_agents(agent):
            return _advertised(members)
        accepting = await find_accepting((each.address for each in previous), limit=len(previous))
        if members := await self._wait_for_agents(agent):
            return _advertised(members)
        listening = {each.endpoint for each in previous if each.address in accepting}
        if listening:
            extra = {"servers": len(listening), "do": "check the agents' seeds, key and label"}
            log.warning("no agent advertises a server: using the previous servers", extra=extra)
        return listening

    async def _wait_for_agents(self, agent: Agent) -> list[MemberState]:
        """Return the live members with servers as soon as there are any, or none after `JOIN_TIMEOUT`."""
        config, node = self._controller.policy.config, agent.driver.node
        with trio.move_on_after(JOIN_TIMEOUT):
            while True:
                members = (read_member(fact_of(each), each.changed_at, config) for each in node.members())
                if found := [each for each in members if each.is_present and each.registrations]:
                    return found
                await trio.sleep(JOIN_POLL_INTERVAL)
        return []

    async def follow(self) -> None:
        """End each server's maintenance when an agent advertises it, or HAProxy no longer has its address."""
        while self._unadvertised:
            advertised = _advertised(self._controller.decisions.members.values())
            await self._controller.review()  # a server that is drained must not become ready in between
            with suppress(HAProxyError):
                present = (await self._target.haproxy.runtime.table(())).addresses
                self._unadvertised = {
                    server: endpoint
                    for server, endpoint in self._unadvertised.items()
                    if present.get(server.name) == server and endpoint not in advertised
                }
            self._target.admin_states.keep_unadvertised(server.name for server in self._unadvertised)
            await trio.sleep(RECHECK_INTERVAL)


def _address_of(restored: Registration) -> ServerAddress:
    return ServerAddress(ServerName(restored.backend, restored.label), restored.host, restored.port)


def _advertised(members: Iterable[MemberState]) -> set[Endpoint]:
    """Return the endpoints for which live agents accept requests."""
    return {
        registration.endpoint
        for member in members
        if member.status is MemberStatus.ALIVE
        for registration in member.registrations
        if not any(hold.forbids_traffic for hold in member.holds_of(registration))
    }
