"""The local check of a command's services: the pages of ``--check`` and the default check, or an open port.

The check asks a server directly. The load balancers say which Host to send, and which paths belong to other
backends. The verdict on ``--check`` depends on nothing else but the server's responses and the flags.
"""

from collections.abc import Sequence

from gossip.deploy import default_check, page_report
from gossip.deploy.balancers import ABSENT_AFTER
from gossip.deploy.host import CheckScope, ClusterView, ProbeResult
from gossip.deploy.page import Page, host_in, path_of
from gossip.deploy.skips import NO_SKIPS, Skips
from gossip.deploy.steps import PROBE_INTERVAL, HealthCheckError, Steps
from gossip.drain.hold_query import PathRoute, Report, Verdict
from gossip.drain.holds import Target, advertised
from gossip.drain.targets import Endpoint, endpoints
from gossip.text.host_port import host_port

NOT_ADVERTISED = "the agent does not advertise this service"


class Checks:
    """Checks the targets of `steps` from their own host.

    If `needs_local_port` is False, a port that only other hosts can reach is left to the load balancers.

    Attributes:
        headers: those of each target's requests, as the load balancers have named them.
        by_default: the targets that get the default check (`gossip.deploy.default_check`).
        exempt: the services that are not known to need a working ``/``. A retry does not check that page.
    """

    def __init__(self, steps: Steps, *, needs_local_port: bool = False) -> None:
        self.headers: dict[Target, dict[str, str]] = {}
        self.by_default: set[Target] = set()
        self.exempt: tuple[str, ...] = ()
        self._steps = steps
        self._host = steps.host
        self._options = steps.options
        self._needs_local_port = needs_local_port
        self._scope = CheckScope.ASSETS if steps.options.check_assets else CheckScope.REDIRECTS
        self._tcp_targets: Sequence[Target] = ()  # get no HTTP request
        self._skips: dict[tuple[Target, str], Skips] = {}  # by the target and the host in ``--check``
        self._last_problems: dict[Target, str] = {}

    async def learn_requests(self) -> None:
        """Ask the load balancers for the headers and the routes of ``--check``, and which targets use TCP."""
        steps, tcp_targets = self._steps, []
        for target in steps.targets:
            for host in dict.fromkeys(map(host_in, self._options.check)):
                reports = await self._ask_about(target, host)
                routes = await self._all_routes(target, host, reports)
                self._skips[target, host] = Skips(self._options.check_ignore, routes)
                if any(report.is_tcp for report in reports.values()) and target not in tcp_targets:
                    tcp_targets.append(target)
        # If all targets are in TCP mode, then --check can only be meant for them.
        if 0 < len(tcp_targets) < len(steps.targets):
            self._tcp_targets = tcp_targets
            names = ", ".join(target.label for target in tcp_targets)
            steps.say(f"--check is not sent to {names}: in TCP mode, an accepted connection is enough")

    async def _ask_about(self, target: Target, host: str = "") -> dict[str, Report]:
        """Return the reports of the load balancers that have `target`, and note their headers."""
        reports = (await self._steps.ask_about([target], host)).having(Verdict.YES)
        self.headers[target] = dict(next((r.check_headers for r in reports.values() if r.check_headers), ()))
        return reports

    async def _all_routes(
        self, target: Target, host: str, reports: dict[str, Report]
    ) -> tuple[PathRoute, ...]:
        """Return the routes of the first load balancer that has any. They may fill several reports."""
        name = next((name for name, report in reports.items() if report.routes), "")
        routes: tuple[PathRoute, ...] = ()
        while (report := reports.get(name)) is not None and report.routes:
            routes += report.routes
            if len(routes) >= report.route_count:
                break
            reports = (await self._steps.ask_about([target], host, first_route=len(routes))).reports
        return routes

    async def choose_default_checks(self) -> None:
        """Set `by_default` and `exempt`. The release that the command replaces must still be running."""
        # A --check of that page is stricter. A retry without it requires the page only if it has ever worked.
        is_named = default_check.PATH in map(path_of, self._options.check)
        is_wanted = not is_named and default_check.PATH not in self._options.check_ignore
        for target in self._steps.targets:
            needs_page = (is_wanted or is_named) and await self._needs_default_check(target)
            if needs_page and is_wanted:
                self.by_default.add(target)
            if not needs_page and target.service not in self.exempt:
                self.exempt += (target.service,)

    async def _needs_default_check(self, target: Target) -> bool:
        reports = (await self._ask_about(target)).values()
        view = await self._steps.own.view()
        if not reports or any(report.is_tcp for report in reports):
            return False
        if default_check.is_retry(view, target):
            return True
        if all(report.is_mode_unknown for report in reports):
            return False
        self._steps.note_wait(f"the running release of {target.text} to respond to GET /")
        deadline = self._host.now() + default_check.BEFORE_TIME
        for endpoint in default_check.running_servers(view, target, self._options.replacement):
            if (
                self._host.now() < deadline
                and not (await self._probe_default(target, endpoint, deadline)).problem
            ):
                return True
        return False

    def paths_of(self, target: Target) -> tuple[str, ...]:
        """Return the values of ``--check`` for `target`. The path "" only opens a connection."""
        if target in self._tcp_targets:
            return ("",)
        return self._options.check or ("",)

    async def wait_for_ready(
        self, targets: Sequence[Target], deadline: float, flag: str = "--up-timeout"
    ) -> list[Target]:
        """Return the ready `targets` once there are any. Raise `RolloutError` at the `deadline` of `flag`."""
        while True:
            failed = await self.probe(targets, deadline)
            if ready := [target for target in targets if target not in failed]:
                return ready
            for target, result in failed.items():
                if self._host.now() >= deadline:
                    waited = f" after {self._options.up_timeout:g} s" if self._options.up_timeout else ""
                    advice = _combined(list(failed.values())).advice(flag)
                    raise HealthCheckError(f"{target.text}: {result.problem}{waited}{advice}")
                self._steps.say(f"waiting: {result.problem}", target.text)
                self._last_problems[target] = result.problem
            await self._host.sleep(PROBE_INTERVAL)

    async def probe(self, targets: Sequence[Target], deadline: float) -> dict[Target, ProbeResult]:
        """Probe each of `targets` once, and return the results of those that are not ready."""
        view = await self._steps.own.view(max(ABSENT_AFTER, deadline - self._host.now()))
        results = {}
        for target in targets:
            share = (deadline - self._host.now()) / len(targets)  # a hung service leaves time for the others
            results[target] = await self._probe_target(target, view, self._host.now() + share)
        return {target: result for target, result in results.items() if result.problem}

    async def _probe_target(self, target: Target, view: ClusterView, deadline: float) -> ProbeResult:
        found = endpoints(view.me.tags, view.me.host, [target])
        is_role_without_port = target.is_role and target.tag in advertised(view.me.tags)
        if not found and not is_role_without_port:
            self._steps.note_wait(f"{target.text} ({NOT_ADVERTISED})")
            return ProbeResult(NOT_ADVERTISED)
        checks = self.paths_of(target)
        if target in self.by_default:
            checks = (*self._options.check, default_check.PATH)
        results = []
        for endpoint in found:
            for check in checks:
                state = self._last_problems.get(target, f"no response from {host_port(*endpoint)} yet")
                self._steps.note_wait(f"{target.text} to pass its check ({state})")
                result = await self._probe_endpoint(target, endpoint, check, deadline)
                if result.problem and not result.ignorable:  # otherwise the advice must cover all pages
                    return result
                if result.warning:
                    self._steps.warn(result.warning)
                results.append(result)
        if failures := [result for result in results if result.problem]:
            return _combined(failures)
        self._report_success(target, [result.page for result in results if result.page is not None])
        return ProbeResult()

    async def _probe_endpoint(
        self, target: Target, endpoint: Endpoint, check: str, deadline: float
    ) -> ProbeResult:
        if target in self.by_default and check == default_check.PATH:
            return await self._probe_default(target, endpoint, deadline)
        skips = self._skips.get((target, host_in(check)), NO_SKIPS)
        headers, wait = self.headers.get(target, {}), deadline - self._host.now()
        result = await self._host.probe(endpoint, check, headers, wait, self._scope, skips)
        if check or not result.is_behind_nat:
            return result
        if self._needs_local_port or not self._steps.balancers.known:
            return ProbeResult(result.problem)
        self._steps.say(f"{result.problem} from this host, so the load balancers decide", target.text)
        return ProbeResult()

    async def _probe_default(self, target: Target, endpoint: Endpoint, deadline: float) -> ProbeResult:
        path, headers, wait = default_check.PATH, self.headers[target], deadline - self._host.now()
        result = await self._host.probe(endpoint, path, headers, wait, CheckScope.FIRST_RESPONSE, NO_SKIPS)
        if default_check.passes(result):
            return ProbeResult()
        # Without the default check, an accepted connection or the load balancers' verdict would be enough.
        is_ignorable = bool(result.status) or result.is_behind_nat
        return result._replace(ignorable=(path,) if is_ignorable else ())

    def _report_success(self, target: Target, pages: Sequence[Page]) -> None:
        needs_assets = self._options.check_assets
        covered = dict.fromkeys(page_report.coverage(page, needs_assets=needs_assets) for page in pages)
        if covered:
            self._steps.say(f"passed, covering {'; '.join(covered)}", target.text)
        if target in self.by_default:
            self._steps.say("passed: GET / returns a status below 500", target.text)
        for warning in page_report.no_asset_warnings(pages) if needs_assets else ():
            self._steps.warn(warning)


def _combined(failures: Sequence[ProbeResult]) -> ProbeResult:
    """Return the first of `failures`, with the values of ``--check-ignore`` that all of them need."""
    prefixes = dict.fromkeys(prefix for each in failures for prefix in each.ignorable)
    return failures[0]._replace(ignorable=tuple(prefixes) if failures[0].ignorable else ())
