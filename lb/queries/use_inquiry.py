"""Decides whether a member's servers are healthy and in rotation (`Question.USE`). This module does no I/O.

A member asks this after it has installed a release. `UseInquiry` reports the worst verdict of the member's
servers. It adds response counts, with which the member compares the release with its peers during a soak.

- ``gossip deploy`` changes a host in place, and uses `UseInquiry.poll`.
- A rolling update starts a new container next to an old container, and uses `UseInquiry.poll_soak`. Sticky
  clients would never try the new container, so the caller drains the old container's *outdated* servers.
"""

from collections import defaultdict
from collections.abc import Collection, Sequence

from msgspec.structs import replace

from gossip.drain.hold_query import (
    MAX_BACKENDS,
    WHOLE_SHARE,
    Balancing,
    ClientErrors,
    Counters,
    Replacement,
    Report,
    Verdict,
)
from lb.policy.plan import Server
from lb.policy.view import Responses, ServerName, Servers
from lb.queries.backend_hosts import Snapshot
from lb.queries.replacement import CLIENTS_STAY, Baseline, baseline, can_move_clients, named_servers
from lb.queries.seen_deploys import SeenDeploy
from lb.queries.server_judge import ServerJudge
from lb.queries.subject import Subject

_WORST_FIRST = (Verdict.UNHEALTHY, Verdict.PENDING, Verdict.WITHHELD, Verdict.YES)
"""The verdicts about single servers. The first one that any server has is reported."""


class ResponseCounts:
    """Counts the responses of a deploy's servers and of their peers in one backend, since the first poll."""

    def __init__(self) -> None:
        self._own = self._peers = Responses()
        self._totals: dict[ServerName, Responses] = {}  # at the previous poll

    def count(
        self,
        backend: str,
        own: Collection[ServerName],
        release: str,
        snapshot: Snapshot,
        outdated: Collection[Server] = (),
    ) -> Counters:
        """Take one poll. `own` are the deploy's servers. The `outdated` servers are not peers."""
        excluded = {each.full_name for each in (*outdated, *_non_peers(backend, release, snapshot))}
        names = (name for name in snapshot.servers or () if name.backend == backend)
        counted = (name for name in names if name in own or name not in excluded)
        before, self._totals = self._totals, {name: snapshot.error_rates.total(name) for name in counted}
        for name, total in self._totals.items():
            increase = total - before.get(name, total)
            if increase.total < 0:  # the server was removed and added again
                continue
            if name in own:
                self._own += increase
            else:
                self._peers += increase
        waiting = sum(snapshot.error_rates.waiting(name) for name in own if name.backend == backend)
        ours, theirs = self._own.attempts, self._peers.attempts
        return Counters(ours.total, ours.failed, theirs.total, theirs.failed, waiting)

    def client_errors(
        self, own: Collection[ServerName], views: Servers, balancing: Balancing
    ) -> ClientErrors:
        """Return the 4xx up to the latest poll."""
        serving = [name for name in self._totals if views[name].is_usable and not views[name].is_backup]
        all_weights = sum(views[name].weight for name in serving)
        own_weight = sum(views[name].weight for name in serving if name in own)
        share = WHOLE_SHARE * own_weight // max(1, all_weights)
        return ClientErrors(self._own.client_errors, self._peers.client_errors, share, balancing)


def _balancing(backend: str, snapshot: Snapshot) -> Balancing:
    if backend in snapshot.decisions.sticky_backends:
        return Balancing.CLIENTS
    return Balancing.PAGES if backend in snapshot.decisions.config.page_backends else Balancing.REQUESTS


def _non_peers(backend: str, release: str, snapshot: Snapshot) -> list[Server]:
    """Return the servers of the hosts in `backend` that `release` must not be compared with.

    A host is a peer only while no deploy or drain is working on it. Hosts that already run `release` are
    peers only if no host runs another release.
    """
    hosts = snapshot.backend(backend).hosts.values()
    peers = snapshot.backend(backend).with_other_release(release) if release else []
    if not peers:
        peers = [host for host in hosts if host.is_undisturbed]
    members = {host.name for host in hosts} - {host.name for host in peers}
    return [each for each in snapshot.decisions.plan.servers if each.member in members]


class UseInquiry:
    """Polls whether a member is in rotation. `is_holdless` is explained in `ServerJudge`."""

    def __init__(self, *, is_holdless: bool) -> None:
        self.outdated: Sequence[Server] = ()  # old servers whose sticky clients are being moved away
        self._baselines: dict[str, Baseline] = {}  # by backend: how the old servers did before the move
        self._judges: dict[Server, ServerJudge] = defaultdict(lambda: ServerJudge(is_holdless=is_holdless))
        self._counts: dict[str, ResponseCounts] = defaultdict(ResponseCounts)

    def poll(
        self,
        subject: Subject,
        deploy: SeenDeploy | None,
        views: Servers,
        snapshot: Snapshot,
        accepted: Collection[ServerName] = (),
    ) -> Report:
        """Take one poll. The response counts include the release's earlier containers (`accepted`)."""
        if deploy is not None:  # first, because the verdicts excuse errors from before the installation
            for backend in subject.backends:
                snapshot.history.note_installation((backend, deploy.member))
        advertised = {(each.key, each.host, each.port) for each in subject.registrations}
        current = [each for each in subject.servers if (each.key, each.host, each.port) in advertised]
        own = {each.full_name: views[each.full_name] for each in current if each.full_name in views}
        reports = [self._judges[each].poll(each, views.get(each.full_name), snapshot) for each in current]
        lacks_server = len(current) < len(advertised)
        lacks_backend = {each.backend for each in current} != set(subject.backends)
        if lacks_server or lacks_backend:
            reason = snapshot.decisions.refused().get(
                subject.member.name, "it is not in the configuration yet"
            )
            reports.append(Report(Verdict.PENDING, reason))
        worst = min(reports, key=lambda report: _WORST_FIRST.index(report.verdict))

        soaked = {*own, *accepted}
        counters, client_errors = {}, []
        for backend in subject.backends[:MAX_BACKENDS]:
            counters[backend] = self._count_responses(backend, soaked, deploy, snapshot)
            balancing = _balancing(backend, snapshot)
            client_errors.append(self._counts[backend].client_errors(soaked, views, balancing))
        is_redirect = any(view.check.is_redirect for view in own.values())
        return Report(
            worst.verdict,
            worst.reason,
            fails_requests=worst.fails_requests,
            requests=sum(view.requests for view in own.values()),
            has_http_check=all(view.check.is_http for view in own.values()),
            counters=counters,
            client_errors=tuple(client_errors),
            warning="its health check gets only a redirect, which proves little" if is_redirect else "",
        )

    def poll_soak(self, step: Replacement, subject: Subject, views: Servers, snapshot: Snapshot) -> Report:
        """Take one poll of a new container. While it serves, move sticky clients off the old container."""
        member, rates = subject.member, snapshot.error_rates
        old = (each for each in named_servers(step.old, member, snapshot) if each.backend in subject.backends)
        sticky = [each for each in old if each.backend in snapshot.decisions.sticky_backends]
        for backend in {each.backend for each in sticky} - self._baselines.keys():
            self._baselines[backend] = baseline(backend, sticky, snapshot)
        accepted = [each.full_name for each in named_servers(step.accepted, member, snapshot)]
        report = self.poll(subject, None, views, snapshot, accepted)
        # A server with an open stream keeps its clients, unless their move has already begun.
        movable = [each for each in sticky if each in self.outdated or can_move_clients(each, views, rates)]
        self.outdated = movable if report.verdict is Verdict.YES else ()
        warning = report.warning if movable == sticky else CLIENTS_STAY
        has_clients = any(each.has_clients for each in self._baselines.values())
        return replace(report, warning=warning, is_sticky=bool(sticky), has_clients=has_clients)

    def _count_responses(
        self, backend: str, own: Collection[ServerName], deploy: SeenDeploy | None, snapshot: Snapshot
    ) -> Counters:
        if deploy is None:
            counters = self._counts[backend].count(backend, own, "", snapshot, self.outdated)
            return replace(counters, before=self._baselines.get(backend, Baseline()).attempts)
        counters = self._counts[backend].count(backend, own, deploy.hold.release, snapshot)
        return replace(counters, before=snapshot.history.before((backend, deploy.member)))
