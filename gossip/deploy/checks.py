"""The local check of a command's services: an open port, or the pages of ``--check``."""

from collections.abc import Sequence

from gossip.deploy import page_rules
from gossip.deploy.balancers import ABSENT_AFTER
from gossip.deploy.host import CheckScope, ClusterView, ProbeResult
from gossip.deploy.page import Page
from gossip.deploy.previous_release import PreviousRelease, has_failed_deploy
from gossip.deploy.steps import PROBE_INTERVAL, HealthCheckError, Steps
from gossip.drain.baselines import NO_BASELINE, Baseline, baseline_in
from gossip.drain.hold_query import Verdict
from gossip.drain.holds import Target, advertised
from gossip.drain.targets import endpoints
from gossip.text.host_port import host_port

NOT_ADVERTISED = "the agent does not advertise this service"


class Checks:
    """Checks the targets of `steps` from their own host.

    Attributes:
        headers: those of each target's health check at the load balancers.
        passed: the baseline of each target's release, once that release has passed ``--check``.
    """

    def __init__(self, steps: Steps) -> None:
        self.headers: dict[Target, dict[str, str]] = {}
        self.passed: dict[Target, Baseline] = {}
        self._steps = steps
        self._host = steps.host
        self._options = steps.options
        self._scope = CheckScope.ASSETS if steps.options.check_assets else CheckScope.REDIRECTS
        self._tcp_targets: Sequence[Target] = ()  # get no HTTP request
        self._previous: dict[Target, Baseline] = {}
        self._last_problems: dict[Target, str] = {}

    async def learn_headers(self) -> None:
        """Ask how each target is checked, so that ``--check`` sends the same request, and only in HTTP."""
        steps, tcp_targets = self._steps, []
        for target in steps.targets if self._options.check else ():
            reports = (await steps.ask_about([target])).having(Verdict.YES).values()
            self.headers[target] = dict(next((r.check_headers for r in reports if r.check_headers), ()))
            if any(report.is_tcp for report in reports):
                tcp_targets.append(target)
        # If all targets are in TCP mode, then --check can only be meant for them.
        if 0 < len(tcp_targets) < len(steps.targets):
            self._tcp_targets = tcp_targets
            names = ", ".join(target.label for target in tcp_targets)
            steps.say(f"--check is not sent to {names}: in TCP mode, an accepted connection is enough")

    def paths_of(self, target: Target) -> tuple[str, ...]:
        """Return the paths to request from `target`. The path "" only opens a connection."""
        if target in self._tcp_targets:
            return ("",)
        return self._options.check or ("",)

    async def check_running_release(self) -> dict[Target, Baseline]:
        """Note and return the baselines by which the next release is judged."""
        for target in self._steps.targets:
            if any(self.paths_of(target)):
                me = (await self._steps.own.view()).me
                self._steps.note_wait(f"the running release of {target.text} to respond to --check")
                self._previous[target] = await self._previous_release(target).on_this_host(me, target)
        return dict(self._previous)

    def _previous_release(self, target: Target) -> PreviousRelease:
        return PreviousRelease(self._host, self.paths_of(target), self.headers.get(target, {}), self._scope)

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
                    raise HealthCheckError(f"{target.text}: {result.problem}{waited}{result.advice(flag)}")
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
        found, headers = endpoints(view.me.tags, view.me.host, [target]), self.headers.get(target, {})
        is_role_without_port = target.is_role and target.tag in advertised(view.me.tags)
        if not found and not is_role_without_port:
            self._steps.note_wait(f"{target.text} ({NOT_ADVERTISED})")
            return ProbeResult(NOT_ADVERTISED)
        pages = []
        for endpoint in found:
            for check in self.paths_of(target):
                state = self._last_problems.get(target, f"no response from {host_port(*endpoint)} yet")
                self._steps.note_wait(f"{target.text} to pass its check ({state})")
                result = await self._host.probe(
                    endpoint, check, headers, deadline - self._host.now(), self._scope
                )
                if result.page is not None:
                    pages.append(result.page)
                    if problem := await self._judge(result.page, target, view):
                        return ProbeResult(problem)
                if result.problem:
                    return result
                if result.warning:
                    self._steps.warn(result.warning)
        if pages:
            self._note_success(target, pages)
        return ProbeResult()

    async def _judge(self, page: Page, target: Target, view: ClusterView) -> str:
        """Return why `page` fails the check, or "". Warn about each fault that is excused."""
        if page.fault is None and not page.failed_assets:
            return ""
        baseline = await self._baseline(target, view)
        problem, warning = page_rules.judge(page, baseline, needs_assets=self._options.check_assets)
        if warning:
            self._steps.warn(warning)
        return problem

    async def _baseline(self, target: Target, view: ClusterView) -> Baseline:
        known, step = self._previous.get(target, NO_BASELINE), self._options.replacement
        if known != NO_BASELINE:
            return known
        if step is not None:  # if no old container responds, the next probe tries again
            self._previous[target] = await self._previous_release(target).in_old_container(view, target, step)
            return self._previous[target]
        return baseline_in(view.me.tags, target) if has_failed_deploy(view.me, target) else NO_BASELINE

    def _note_success(self, target: Target, pages: Sequence[Page]) -> None:
        needs_assets = self._options.check_assets
        covered = dict.fromkeys(page_rules.coverage(page, needs_assets=needs_assets) for page in pages)
        self._steps.say(f"passed, covering {'; '.join(covered)}", target.text)
        for warning in page_rules.no_asset_warnings(pages) if needs_assets else ():
            self._steps.warn(warning)
        self.passed[target] = NO_BASELINE
        for page in pages:
            self.passed[target] |= page_rules.baseline_of(page)
