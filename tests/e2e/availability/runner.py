"""Runs a scenario against a site under load, and reports a timeline for each preventable failure.

Usage: ``PYTHONPATH=. python -m tests.e2e.availability.runner 'STEP; STEP …' [SECONDS]``

The load continues for SECONDS (default: 8) after the last step.
"""

from __future__ import annotations

import signal
import sys
import tempfile
import time
from collections import Counter
from collections.abc import Sequence
from datetime import UTC, datetime
from pathlib import Path

import msgspec
import trio

from tests.e2e.availability.clients import Failure, Tally
from tests.e2e.availability.oracle import pool_of
from tests.e2e.availability.processes import end, start
from tests.e2e.availability.scenario import POOLS, Step, play, read
from tests.e2e.availability.site import ProcessSite, loopback

SETTLE_TIME = 8.0
"""Seconds to keep running after the last step, so that its effects can appear."""
BEFORE, AFTER = 8.0, 1.0
"""Seconds around a failure that its timeline covers."""
MAX_LINES = 100
GAP = 2.0
"""Failures that are more than this many seconds apart get separate timelines."""
MAX_FAULTS = 6
MAX_LINE = 260
WATCH_INTERVAL = 30.0


class ScenarioResult:
    """The results of one scenario."""

    def __init__(self, site: ProcessSite, steps: Sequence[Step], begin: float) -> None:
        self._site = site
        self._steps = steps
        self._begin = begin
        self._judged = 0  # lines of the clients' log
        self.tally = Tally({}, {})
        self.excused: Counter[str] = Counter()
        self.faults: list[Failure] = []

    async def watch(self) -> None:
        """Append a timeline for each preventable failure to `faults.log` while a long scenario is running."""
        while True:
            visits = self._visits()
            await trio.sleep(WATCH_INTERVAL)  # a later event may still excuse a failure
            if found := self._judge(visits):
                with (self._site.folder / "faults.log").open("a") as log:
                    log.writelines(f"{text}\n\n" for text in self._time_lines(found))

    def finish(self) -> None:
        """Classify the remaining failures after the clients have exited."""
        *visits, last = self._visits()
        self.tally = msgspec.json.decode(last, type=Tally)
        self._judge(visits)

    def _visits(self) -> list[bytes]:
        return (self._site.folder / "visits.log").read_bytes().split(b"\n")[:-1]  # whole lines only

    def _judge(self, visits: list[bytes]) -> list[Failure]:
        """Classify the new failures, and return those that were preventable."""
        known = len(self.faults)
        for failure in (msgspec.json.decode(line, type=Failure) for line in visits[self._judged :]):
            if excuse := self._site.record.excuse(failure):
                self.excused[excuse] += 1
            else:
                self.faults.append(failure)
        self._judged = len(visits)
        return self.faults[known:]

    def summary(self) -> str:
        """Return the number of requests of each kind and their results."""
        failed = Counter(failure.kind for failure in self.faults)
        slow = self.tally.slowest
        kinds = (
            f"{count} {kind} ({failed[kind]} failed, {slow.get(kind, 0):.1f} s)"
            for kind, count in self.tally.sent.items()
        )
        slowest = max(self.tally.slowest.items(), key=lambda each: each[1] * (each[0] != "upload"))
        excused = "".join(f"\n    not counted: {count}, {excuse}" for excuse, count in self.excused.items())
        return (
            f"{len(self._steps)} steps, {sum(self.tally.sent.values())} requests, {len(self.faults)} failed; "
            f"slowest {slowest[1]:.1f} s ({slowest[0]})\n    {', '.join(kinds)}{excused}"
        )

    def report(self) -> str:
        """Return the summary and a timeline for each preventable failure."""
        return "\n\n".join([self.summary(), *self._time_lines(self.faults)])

    def _time_lines(self, faults: list[Failure]) -> list[str]:
        groups: list[list[Failure]] = []
        for failure in sorted(faults, key=lambda each: (pool_of(each), each.end)):
            last = groups[-1][-1] if groups else None
            if last is None or pool_of(last) != pool_of(failure) or failure.end - last.end > GAP:
                groups.append([])
            groups[-1].append(failure)
        return [self._time_line(group) for group in groups[:MAX_FAULTS]]

    def _time_line(self, failures: list[Failure]) -> str:
        first, last = min(each.start for each in failures), failures[-1].end
        since, until = first - BEFORE, last + AFTER
        counts = Counter((each.kind, each.problem) for each in failures)
        told = [f"{count} x {kind}: {problem}" for (kind, problem), count in counts.items()]
        hosts = self._site.hosts.values()
        ours = [host.name for host in hosts if host.pool == pool_of(failures[0])]
        lines = [
            (at, text)
            for at, text in (*self._site.notes, *self._log_lines())
            if any(name in text for name in ours) or not any(host.name in text for host in hosts)
        ]
        shown = [
            f"    {at - self._begin:7.2f} {text[:MAX_LINE]}"
            for at, text in sorted(lines)
            if since <= at <= until
        ]
        steps = "; ".join(str(step) for step in self._steps if step.at <= until - self._begin)
        return "\n".join(
            [f"FAULT from {first - self._begin:.2f} s to {last - self._begin:.2f} s: {', '.join(told)}",
             *shown[:MAX_LINES], f"  to repeat: python -m tests.e2e.availability.runner '{steps}'"]
        )  # fmt: skip

    def _log_lines(self) -> list[tuple[float, str]]:
        """Return the load balancer's log lines, with their times converted to the test's clock."""
        offset = time.time() - time.monotonic()
        found = []
        for line in self._site.balancer.log.read_text(errors="replace").splitlines():
            stamp, _, text = line.partition(" ")
            if stamp.startswith("ts="):
                at = datetime.strptime(stamp, "ts=%Y-%m-%dT%H:%M:%S.%fZ").replace(tzinfo=UTC).timestamp()
                found.append((at - offset, f"      | {text}"))
        return found


async def run_scenario(folder: Path, steps: Sequence[Step], seconds: float = SETTLE_TIME) -> ScenarioResult:
    """Run a scenario on a new site. The clients continue for `seconds` after the last step."""
    site = ProcessSite(folder, loopback())
    try:
        await site.start(POOLS)
        command = [
            sys.executable,
            "-m",
            "tests.e2e.availability.clients",
            "all",
            "1",
            site.balancer.place.address,
        ]
        clients = await start(command, folder / "visits.log")
        try:
            await trio.sleep(2)
            trial = ScenarioResult(site, steps, time.monotonic())
            async with trio.open_nursery() as nursery:
                nursery.start_soon(trial.watch)
                await play(site, steps)
                await trio.sleep(seconds)
                nursery.cancel_scope.cancel()
            await end(clients, signal.SIGTERM)
        finally:
            clients.kill()  # otherwise the clients would keep running after Ctrl-C
        trial.finish()
        return trial
    finally:
        await site.stop()


if __name__ == "__main__":
    signal.signal(
        signal.SIGINT, signal.default_int_handler
    )  # a shell may have started this with SIGINT ignored
    signal.signal(signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT))
    told = trio.run(
        run_scenario, Path(tempfile.mkdtemp(prefix="trial-")), read(sys.argv[1]), *map(float, sys.argv[2:])
    )
    sys.stdout.write(told.report() + "\n")
