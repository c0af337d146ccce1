"""Formats the results of mutation testing as Markdown tables."""

from collections import Counter
from collections.abc import Iterator, Mapping, Sequence

from benchmarks.mutation.equivalents import why_equivalent
from benchmarks.mutation.journal import Finding


def deliberate_lines(findings: Sequence[Finding], tests: Sequence[str], swarm: str) -> Iterator[str]:
    """Yield a row per deliberate bug: the failing test counts, the first failure and the swarm's result."""
    yield f"| bug | {' | '.join(tests)} | first test | {swarm} |"
    yield "|---|" + "--:|" * len(tests) + "---|---|"
    for finding in findings:
        counts = [_count(finding.caught[name]) for name in tests]
        first = next((by[0] for name in tests if _is_named(by := finding.caught[name])), "**none**")
        rule = next(iter(finding.caught[swarm]), "**nothing**")
        yield f"| {finding.name} | {' | '.join(counts)} | {_code(first)} | {rule} |"


def random_lines(findings: Sequence[Finding]) -> Iterator[str]:
    """Yield the report for random mutants: kills per detector, the score, the survivors and the kills.

    An *unexplained* survivor is either a gap in the tests or an equivalent mutant that `why_equivalent` does
    not recognise.
    """
    killers = Counter(finding.killer for finding in findings)
    survivors = [finding for finding in findings if finding.killer is None]
    reasons = {finding.name: why_equivalent(finding.before, finding.after) for finding in survivors}
    equivalent = sum(why is not None for why in reasons.values())
    yield "| killed by | mutants |"
    yield "|---|--:|"
    for detector, count in killers.items():
        if detector is not None:
            yield f"| {detector} | {count} |"
    yield f"| nobody: equivalent | {equivalent} |"
    yield f"| nobody: unexplained | {len(survivors) - equivalent} |"
    yield ""
    yield share(len(findings), len(survivors), equivalent)
    yield ""
    yield from _by_module(findings)
    if survivors:
        yield ""
        yield from _survivors(survivors, reasons)
    yield ""
    yield "| killed | was | became | by |"
    yield "|---|---|---|---|"
    for finding in findings:
        if finding.killer is not None:
            by = finding.caught[finding.killer][0]
            yield f"| {_location(finding)} | {_code(finding.before)} | {_code(finding.after)} | {_code(by)} |"


def _by_module(findings: Sequence[Finding]) -> Iterator[str]:
    drawn = Counter(_module(finding) for finding in findings)
    killed = Counter(_module(finding) for finding in findings if finding.killer is not None)
    yield "| module | mutants | killed |"
    yield "|---|--:|--:|"
    for module in sorted(drawn):
        yield f"| {module} | {drawn[module]} | {killed[module]} |"


def _survivors(survivors: Sequence[Finding], reasons: Mapping[str, str | None]) -> Iterator[str]:
    yield "| survivor | was | became | verdict |"
    yield "|---|---|---|---|"
    for finding in survivors:
        why = reasons[finding.name]
        verdict = f"equivalent: {why}" if why is not None else "**unexplained**"
        yield f"| {_location(finding)} | {_code(finding.before)} | {_code(finding.after)} | {verdict} |"


def share(drawn: int, survived: int, equivalent: int) -> str:
    """Return a sentence with the share of killed mutants, among all and among the non-equivalent ones."""
    killed = drawn - survived
    of_all = f"{killed} of {drawn} mutants killed ({100 * killed / drawn:.1f} %)"
    if equivalent in (0, drawn):
        return f"{of_all}."
    able = drawn - equivalent
    return f"{of_all}; of the {able} not known to be equivalent {100 * killed / able:.1f} %."


def _location(finding: Finding) -> str:
    """Return the mutant's file name and line number."""
    return finding.name.split(" ")[0].rpartition(":")[0].rpartition("/")[2]


def _module(finding: Finding) -> str:
    return _location(finding).partition(":")[0]


def _is_named(caught_by: Sequence[str]) -> bool:
    return bool(caught_by) and caught_by[0].startswith("tests/")


def _count(caught_by: Sequence[str]) -> str:
    """Return the number of failing tests, or the error text if the run hung or crashed."""
    return str(len(caught_by)) if _is_named(caught_by) or not caught_by else caught_by[0]


def _code(text: str) -> str:
    if text.startswith(("**", "no end", "pytest")) or not text:
        return text
    return f"`{text}`".replace("|", "\\|")
