"""Finds the servers that a member's question is about. This module does no I/O."""

from collections.abc import Sequence
from typing import NamedTuple

from gossip.drain.holds import Target
from lb.policy.members import MemberState
from lb.policy.plan import Registration, Server
from lb.policy.snapshot import PolicySnapshot


class Subject(NamedTuple):
    """What the targets of a request are at this load balancer."""

    member: MemberState
    registrations: Sequence[Registration]
    servers: Sequence[Server]  # includes those that the member no longer advertises: they may have requests
    backends: Sequence[str]
    rejections: str  # why the member's invalid servers were rejected


def find_subject(member: MemberState, targets: Sequence[Target], decisions: PolicySnapshot) -> Subject:
    """Return what the `targets` of `member` are in the current plan."""
    registrations = [each for each in member.registrations if member.covers(targets, each)]
    own = (each for each in decisions.plan.servers if each.member == member.name)
    servers = [each for each in own if member.covers(targets, each)]
    backends = {each.backend for each in registrations} | {each.backend for each in servers}
    rejected = "; ".join(map(str, member.invalid_servers))
    if not rejected:  # a service without containers has no server for now
        backends |= {target.service for target in targets if target.service in decisions.config.backends}
    return Subject(member, registrations, servers, sorted(backends), rejected)
