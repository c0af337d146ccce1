"""Counts the hosts of each release in a backend, and words the releases and the failed deploys. No I/O."""

from collections import Counter
from collections.abc import Collection, Iterator, Sequence

from gossip.drain.health_query import Severity
from gossip.drain.holds import Phase
from gossip.text.phrases import counted
from gossip.text.shell import command_line
from lb.policy.members import MemberState
from lb.policy.snapshot import PolicySnapshot
from lb.queries.backend_hosts import StoppedRelease
from lb.status.backends import MAX_NAMES, named
from lb.status.model import FindingRow, ProblemKind, ReleasesRow


def count_releases(decisions: PolicySnapshot) -> list[ReleasesRow]:
    """Return the releases of the backends in which some host has deployed with ``--release``."""
    rows = []
    for backend in decisions.plan.backends:
        members = map(decisions.members.get, {server.member for server in backend.servers})
        counts = Counter("" if member is None else member.release_in(backend.name) for member in members)
        if any(counts):
            rows.append(releases_row(backend.name, counts))
    return rows


def releases_row(backend: str, hosts: Counter[str]) -> ReleasesRow:
    """Return the row for the `hosts` of each release, most hosts first. "" stands for no release name.

    The text reads like "shop: v42 on 4 of 6 hosts, v41 on 1, no release name on 1".
    """
    names = sorted(filter(None, hosts), key=lambda name: (-hosts[name], name))
    parts = [f"{names[0]} on {hosts[names[0]]} of {counted(hosts.total(), 'host')}"]
    parts += [f"{name} on {hosts[name]}" for name in names[1:MAX_NAMES]]
    if more := sum(hosts[name] for name in names[MAX_NAMES:]):
        parts.append(f"other releases on {more}")
    if hosts[""]:
        parts.append(f"no release name on {hosts['']}")
    counts = {name: hosts[name] for name in names}
    return ReleasesRow(backend, counts, hosts.total(), f"{backend}: {', '.join(parts)}")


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
    holds = ((member, hold) for member in members for hold in member.holds if member.is_present)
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
