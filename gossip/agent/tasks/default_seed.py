"""Keeps the images' default seed from leading an agent without a label or a key into another site.

Every site's load balancer has the alias ``gossip``. In a shared network, that name leads to all of them.

Compose names a container PROJECT-SERVICE-NUMBER, and gives it the alias SERVICE. Both names can contain the
separator, so only the alias shows where the project's name ends. An agent contacts the containers of its own
project, and never those of another project. If a project is unknown, as with ``container_name``, the agent
contacts an address only if the seed leaves no choice.
"""

import logging
import re
from collections.abc import Collection, Mapping, Sequence
from enum import Enum, auto
from typing import NamedTuple

import trio

from gossip.agent import docker_dns
from gossip.agent.config.image_defaults import SEED
from gossip.drain.name_suffixes import ALL_SUFFIXES
from gossip.serf.members import MemberStatus
from gossip.serf.node import SerfNode
from gossip.serving.endpoint import GOSSIP_PORT
from gossip.serving.log.rate_limit import LogRateLimiter
from gossip.serving.resolve import resolve
from gossip.wire.address import Address

REMEDY = f"give each site its own GOSSIP_LABEL, or join them with GOSSIP_RETRY_JOIN={SEED}:{GOSSIP_PORT}"
_COMPOSE_NAME = re.compile(rf"([^.]+)([-_])\d+(?:{'|'.join(map(re.escape, ALL_SUFFIXES))})?\.(.+)")
_REPLACED_ID = re.compile(r"\A[0-9a-f]{12}_(?=.+[-_].+[-_]\d)")
"""Compose puts this before a replacement's name, and leaves it there if the replacement is interrupted."""

log = logging.getLogger("gossip.agent")


class Project(Enum):
    """The Compose project of a container, as seen from this agent's container."""

    OWN = auto()
    OTHER = auto()
    UNKNOWN = auto()


_REASONS = {
    Project.OTHER: "belongs to another Compose project",
    Project.UNKNOWN: "may belong to another site",
}


def refused_among(projects: Mapping[Address, Project]) -> list[Address]:
    """Return which of the seed's addresses must not be contacted."""
    # A container can have one address of each family.
    families = [":" in to.host for to, project in projects.items() if project is not Project.OTHER]
    has_choice = len(families) > len(set(families))
    refused = (Project.OTHER, Project.UNKNOWN) if has_choice else (Project.OTHER,)
    return [to for to, project in projects.items() if project in refused]


class _Container(NamedTuple):
    address: str
    dns_name: str

    def aliases(self) -> dict[str, str]:
        """Return each project that the name allows, longest first, with the alias that would confirm it."""
        parts = _COMPOSE_NAME.fullmatch(_REPLACED_ID.sub("", self.dns_name))
        if parts is None:
            return {}
        stem, separator, network = parts.groups()
        cuts = [index for index, character in enumerate(stem) if character == separator]
        return {stem[:cut]: f"{stem[cut + 1 :]}.{network}." for cut in reversed(cuts)}

    async def project_among(self, candidates: Collection[str]) -> str:
        """Return which of the `candidates` is the container's project, or ""."""
        for project, alias in self.aliases().items():
            try:
                if project in candidates and Address(self.address, 0) in await resolve(alias, 0):
                    return project
            except OSError:
                continue
        return ""


async def _project_at(address: str, own: _Container) -> Project:
    if not own.aliases():
        return Project.UNKNOWN
    name = await trio.to_thread.run_sync(docker_dns.name_at, address, abandon_on_cancel=True)
    other = _Container(address, name)
    # Shared candidates come first, because Docker forwards the lookup of a wrong alias, which can be slow.
    shared = await other.project_among(own.aliases())
    if shared and await own.project_among([shared]):
        return Project.OWN
    if await other.project_among(other.aliases()) and await own.project_among(own.aliases()):
        return Project.OTHER
    return Project.UNKNOWN


class DefaultSeed:
    """Screens the addresses of the default seed for `node`, which `has_service` or is a load balancer.

    Attributes:
        is_ambiguous: whether the latest lookup has found several possible sites, and none of this project.
    """

    def __init__(self, node: SerfNode, *, has_service: bool) -> None:
        self.is_ambiguous = False
        self._node = node
        self._has_service = has_service
        self._log_limiter = LogRateLimiter()

    async def refusals(self, seed: str, found: Sequence[Address]) -> dict[Address, str]:
        """Return the addresses in `found` that must not be contacted, each with its reason and the remedy."""
        if seed != SEED:
            return {}
        projects = await self._projects(found)
        reasons = {to: f"{SEED} at {to.host} {_REASONS[projects[to]]}" for to in refused_among(projects)}
        has_refused_unknown = any(projects[to] is Project.UNKNOWN for to in reasons)
        self.is_ambiguous = has_refused_unknown and Project.OWN not in projects.values()
        if reasons and (withheld := self._log_limiter.admit(SEED, trio.current_time())) is not None:
            fields = {"reason": next(iter(reasons.values())), "remedy": REMEDY, "withheld": withheld}
            log.warning("not joining a seed without a label or a key", extra=fields)
        return {to: f"{reason}: {REMEDY}" for to, reason in reasons.items()}

    async def _projects(self, found: Sequence[Address]) -> dict[Address, Project]:
        own_hosts = docker_dns.own_addresses()
        if self._has_service:  # only a load balancer's own alias makes another address a second site
            found = [to for to in found if to.host not in own_hosts]
        alive = {each.address for each in self._node.members() if each.status is MemberStatus.ALIVE}
        projects = {to: Project.OWN for to in found if to in alive or to.host in own_hosts}
        if unknown := [to for to in found if to not in projects]:
            own = _Container(*await trio.to_thread.run_sync(docker_dns.own_name, abandon_on_cancel=True))
            projects |= {to: await _project_at(to.host, own) for to in unknown}
        return projects
