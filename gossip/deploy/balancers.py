"""Sends a question to all load balancers, in rounds, and keeps their latest reports.

Serf delivers a query at most once, and a response can be lost, so the caller repeats `Poll.ask` until it is
satisfied. A missing response never counts as consent. A load balancer that has left or failed is waited for
during `ABSENT_AFTER`, because its HAProxy keeps running and it may only be restarting.
"""

from collections.abc import Collection, Iterable, Mapping

from msgspec.structs import replace

from gossip.deploy.host import PRESENT, AgentLostError, ClusterView, DeployHost
from gossip.drain import hold_query, protocol
from gossip.drain.hold_query import HoldRequest, Question, Report, Verdict

ABSENT_AFTER = 10.0
"""Seconds for which a command waits for a load balancer that has left or failed."""
FIRST_WAIT, WAIT = 0.5, 1.5
"""Seconds that a load balancer may delay a report that is not final: in the first round, and later."""
TRANSIT_TIMES = (1.0, 1.0, 2.0, 4.0)
"""Seconds allowed for a query and its response to travel, by the number of rounds without a response."""
LEGACY_TIMEOUT = 3.0
"""Seconds for a query to a load balancer of version 1 or 2, which responds one second before the timeout."""
IDLE_INTERVAL = 0.2
UNKNOWN = "unknown"
"""The status of a load balancer that is not in the agent's member list."""
_LEGACY_QUERIES = {Question.DRAIN: (protocol.DRAIN, 0), Question.USE: (protocol.USE, protocol.USE_VERSION)}


def known_balancers(view: ClusterView) -> dict[str, int]:
    """Return the protocol version of each load balancer in `view`, whatever its status."""
    versions = ((member.name, protocol.version_of(member.tags)) for member in (view.me, *view.others))
    return {name: version for name, version in versions if version is not None}


def script_balancers(view: ClusterView) -> list[str]:
    """Return the load balancers that follow the cluster with Serf event handlers, and answer no query."""
    alive = (member for member in view.others if member.status == "alive")
    return [member.name for member in alive if protocol.is_script_balancer(member.tags)]


class Balancers:
    """The load balancers that one command deals with.

    Attributes:
        versions: the protocol version of each load balancer that the command has seen.
        absent: the load balancers that the command no longer waits for, each with its status.
    """

    def __init__(self, host: DeployHost, view: ClusterView, recently_gone: Collection[str]) -> None:
        """Start with the load balancers in `view`. Those that went long ago are absent from the start."""
        self.versions = known_balancers(view)
        self.absent: dict[str, str] = {}
        self._host = host
        gone = {m.name for m in view.others if m.name in self.versions and m.status not in PRESENT}
        # If there is no other load balancer, the command cannot go on without them, so it waits a little.
        long_gone = gone - set(recently_gone) if self.versions.keys() - gone else set()
        self._gone_since = dict.fromkeys(long_gone, host.now() - ABSENT_AFTER)
        self.update(view)

    def update(self, view: ClusterView) -> set[str]:
        """Note which load balancers have come or gone, and return those that can be asked now."""
        self.versions |= known_balancers(view)
        statuses, now = {member.name: member.status for member in (view.me, *view.others)}, self._host.now()
        present = {name for name in self.versions if statuses.get(name) in PRESENT}
        for name in self.versions:
            if name in present:
                self._gone_since.pop(name, None)
                self.absent.pop(name, None)
            elif now >= self._gone_since.setdefault(name, now) + ABSENT_AFTER:
                self.absent[name] = statuses.get(name, UNKNOWN)
        return present

    def older_than(self, version: int) -> list[str]:
        """Return the load balancers that speak an earlier version of the protocol."""
        return sorted(name for name, spoken in self.versions.items() if spoken < version)

    def note_gone(self, names: Iterable[str]) -> None:
        """Count load balancers as absent that left or failed before this host's agent could know them."""
        for name in names:
            if name not in self.versions:
                self.versions[name] = protocol.RELEASE_VERSION
                self._gone_since[name] = self._host.now() - ABSENT_AFTER
                self.absent[name] = UNKNOWN


class Poll:
    """One question to all load balancers that understand it."""

    def __init__(
        self, host: DeployHost, balancers: Balancers, request: HoldRequest, *, has_tag: bool = True
    ) -> None:
        """Prepare to send `request`. If the hold has no tag, only the queries of version 2 can be used."""
        self.reports: dict[str, Report] = {}
        self._host = host
        self._balancers = balancers
        self._request = request
        self._has_tag = has_tag
        self._rounds = 0
        self._silent_rounds = 0

    @property
    def pending(self) -> dict[str, Report | None]:
        """The load balancers that are still awaited, each with its latest report."""
        reports = {name: self.reports.get(name) for name in self._asked if name not in self._balancers.absent}
        return {name: each for name, each in reports.items() if each is None or not each.verdict.is_final}

    def having(self, *verdicts: Verdict) -> dict[str, Report]:
        """Return the latest reports that have one of `verdicts`, by load balancer."""
        return {name: report for name, report in sorted(self.reports.items()) if report.verdict in verdicts}

    @property
    def _asked(self) -> list[str]:
        return [name for name in sorted(self._balancers.versions) if self._understands(name)]

    def _understands(self, name: str) -> bool:
        question, version = self._request.question, self._balancers.versions[name]
        if question is Question.CANCEL:
            return version >= protocol.RELEASE_VERSION
        if not self._is_legacy(name):
            return True
        return question in _LEGACY_QUERIES and version >= _LEGACY_QUERIES[question][1]

    def _is_legacy(self, name: str) -> bool:
        return self._balancers.versions[name] < protocol.HOLD_VERSION or not self._has_tag

    async def ask(self, view: ClusterView) -> None:
        """Send one round of queries to the load balancers that are still awaited."""
        present = self._balancers.update(view)
        for name in self._balancers.absent.keys() & self.reports.keys():
            if not self.reports[name].verdict.is_final:
                del self.reports[name]
        names = [name for name in self.pending if name in present]
        began = self._host.now()
        try:
            self.reports |= await self._ask_current([n for n in names if not self._is_legacy(n)], view)
            self.reports |= await self._ask_legacy([n for n in names if self._is_legacy(n)])
        except AgentLostError:
            pass  # the caller's next view reconnects
        self._balancers.note_gone(name for each in self.reports.values() for name in each.gone_balancers)
        if self.pending:
            await self._host.sleep(max(0.0, began + IDLE_INTERVAL - self._host.now()))

    async def _ask_current(self, names: Collection[str], view: ClusterView) -> Mapping[str, Report]:
        if not names:
            return {}
        wait = WAIT if self._rounds else FIRST_WAIT
        self._rounds += 1
        request = replace(self._request, tags=hold_query.tags_digest(view.me.tags), wait=wait)
        timeout = wait + TRANSIT_TIMES[min(self._silent_rounds, len(TRANSIT_TIMES) - 1)]
        responses = await self._host.query(hold_query.NAME, hold_query.encode(request), names, timeout)
        self._silent_rounds = 0 if len(responses) == len(names) else self._silent_rounds + 1
        reports = {name: hold_query.decode(payload, Report) for name, payload in responses.items()}
        return {name: report for name, report in reports.items() if report is not None}

    async def _ask_legacy(self, names: Collection[str]) -> Mapping[str, Report]:
        if not names:
            return {}
        query, _ = _LEGACY_QUERIES[self._request.question]
        payload = hold_query.legacy_payload(self._request.targets)
        responses = await self._host.query(query, payload, names, LEGACY_TIMEOUT)
        return {name: hold_query.legacy_report(response) for name, response in responses.items()}
