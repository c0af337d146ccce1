"""Decides whether our site is worse than the last release's in a cell, by more than noise.

Each run has two sites of the release. They get the same fault and the same requests as our site, so the
difference between them is noise. A run counts against us only if our figure is higher than both of theirs.
With unchanged code the three sites are interchangeable, so that happens in at most one of three runs.

The rule counts runs and not requests, because requests fail in clusters: one late health check loses many.
It therefore needs no assumption about the distribution of the losses, and no margin for each fault.
"""

from collections import Counter
from collections.abc import Sequence
from enum import StrEnum
from typing import NamedTuple

from benchmarks.matrix.cells import Fault
from benchmarks.matrix.results import Contender, Result, Run
from benchmarks.matrix.schedule import Client

FAILING_SCORE = 8
"""A figure is worse at this score. Unchanged code reaches it with a probability below 1 in 3,000."""
CREDIT = 2
"""A run against us adds 1 to the score, and a run in our favour subtracts this much. Either site of the
release can make a run count in our favour, so by chance such runs are at least twice as frequent."""
MAX_RUNS = 2 * FAILING_SCORE
JUDGED = Contender.OURS, Contender.RELEASE, Contender.TWIN


class Verdict(StrEnum):
    """The decision about a figure or a cell."""

    OK = "ok"
    DOUBTFUL = "doubtful"  # it looks worse, but needs more runs
    WORSE = "WORSE"
    UNJUDGED = "unjudged"  # our site or the release did not run


class Sample(NamedTuple):
    """One figure of the three sites in one run. Lower is better."""

    ours: int
    release: int
    twin: int


def judge(result: Result) -> Verdict:
    """Return the verdict on a cell, which is that of its worst figure."""
    verdicts = judge_figures(result).values()
    for verdict in (Verdict.WORSE, Verdict.DOUBTFUL, Verdict.OK):
        if verdict in verdicts:
            return verdict
    return Verdict.UNJUDGED


def judge_figures(result: Result) -> dict[str, Verdict]:
    """Return the verdict on each figure, by the figure's name. Only runs with all three sites count."""
    samples: dict[str, list[Sample]] = {}
    for run in result.runs:
        if not run.outcomes.keys() >= set(JUDGED):
            continue
        ours, release, twin = (_figures(result.cell.fault, run, contender) for contender in JUDGED)
        for name in ours:
            samples.setdefault(name, []).append(Sample(ours[name], release[name], twin[name]))
    return {name: judge_samples(samples[name]) for name in samples}


def judge_samples(samples: Sequence[Sample]) -> Verdict:
    """Return the verdict on one figure, from at least one run."""
    against = sum(sample.ours > max(sample.release, sample.twin) for sample in samples)
    in_favour = sum(sample.ours < max(sample.release, sample.twin) for sample in samples)
    if against - CREDIT * in_favour >= FAILING_SCORE:
        return Verdict.WORSE
    looks_worse = against >= len(samples) / 2
    if looks_worse and len(samples) < MAX_RUNS:
        return Verdict.DOUBTFUL
    return Verdict.OK


def _figures(fault: Fault, run: Run, contender: Contender) -> dict[str, int]:
    """Return a site's figures. Each kind of client has its own, because the total would hide a WebSocket."""
    outcome = run.outcomes[contender]
    lost = Counter(failure.client for failure in outcome.failures)
    figures = {"lost requests": lost.total(), "moved clients": outcome.moved}
    figures |= {f"lost {client}": lost[client] for client in Client}
    if fault is Fault.VANISH:  # every site loses the host's streams, so only the time can differ
        figures["closing time"] = round(run.closing_time(contender))
    return figures
