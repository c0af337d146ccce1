"""Counts the hosts of each release in a backend, and words the releases and the failed deploys. No I/O."""

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from typing import NamedTuple

from gossip.drain.health_query import Severity
from gossip.drain.holds import Phase
from gossip.text.phrases import counted
from gossip.text.shell import command_line
from lb.policy.members import MemberState
from lb.policy.snapshot import PolicySnapshot
from lb.queries.backend_hosts import StoppedRelease
from lb.status.backends import MAX_NAMES, named
from lb.status.model import FindingRow, ProblemKind


class BackendReleases(NamedTuple):
    """The number of hosts that run each named release, most hosts first, and the number of all `hosts`."""

    backend: str
    counts: Mapping[str, int]
    hosts: int

    @property
    def text(self) -> str:
        """A text such as "shop: v42 on 4 of 6 hosts, v41 on 1, no release name on 1"."""
        (release, count), *others = list(self.counts.items())[:MAX_NAMES]
        parts = [f"{release} on {count} of {counted(self.hosts, 'host')}"]
        parts += [f"{name} on {number}" for name, number in others]
        if more := sum(list(self.counts.values())[MAX_NAMES:]):
            parts.append(f"other releases on {more}")
        if unnamed := self.hosts - sum(self.counts.values()):
            parts.append(f"no release name on {unnamed}")
        return f"{self.backend}: {', '.join(parts)}"


def count_releases(decisions: PolicySnapshot) -> list[BackendReleases]:
    """Return the releases of the backends in which some host has deployed with ``--release``."""
    found = {backend.name: Counter[str]() for backend in decisions.plan.backends}
    for backend, name in {(server.backend, server.member) for server in decisions.plan.servers}:
        member = decisions.members.get(name)
        found[backend]["" if member is None else member.release_in(backend)] += 1
    return [_without_unnamed(backend, counts) for backend, counts in found.items() if any(counts)]


def has_deploys(decisions: PolicySnapshot) -> bool:
    """Return whether any member names a release or has a hold. Otherwise, no release can be stopped."""
    return any(member.releases or member.holds for member in decisions.members.values())


def stopped_text(stopped: StoppedRelease) -> str:
    """Return the statement that further deploys of a release are rejected."""
    backend, release, hosts = stopped
    return f"{backend}: release {release} is stopped, because it failed on {named(hosts)}"


def deploy_findings(
    stopped: Sequence[StoppedRelease], members: Collection[MemberState]
) -> Iterator[FindingRow]:
    """Yield a finding for each `stopped` release, and one for the failed deploys that those leave out."""
    holds = ((member, hold) for member in members if member.is_present for hold in member.holds)
    failed = {(member.name, hold.release) for member, hold in holds if hold.phase is Phase.FAILED}
    for each in stopped:
        force = command_line("gossip", "deploy", "--force", f"--release={each.release}", "--", "COMMAND")
        remedy = f"to deploy that release anyway, run: {force}"
        # The hold of a failed deploy has its own advice on the rollback.
        if others := [host for host in each.hosts if (host, each.release) not in failed]:
            remedy = f"deploy another release on {named(others)}; {remedy}"
        yield FindingRow(ProblemKind.DEPLOY, each.backend, stopped_text(each), remedy, Severity.WARNING)
    stated = {(host, each.release) for each in stopped for host in each.hosts}
    if hosts := sorted({host for host, _ in failed - stated}):
        yield FindingRow(
            ProblemKind.DEPLOY, hosts[0], f"deploy failed on {named(hosts)}", "", Severity.WARNING
        )


def _without_unnamed(backend: str, counts: Counter[str]) -> BackendReleases:
    names = sorted(filter(None, counts), key=lambda name: (-counts[name], name))
    return BackendReleases(backend, {name: counts[name] for name in names}, counts.total())
