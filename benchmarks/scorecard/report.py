"""Formats both sites' figures and verdicts as a Markdown table."""

from benchmarks.papers.table import markdown
from benchmarks.scorecard.figures import Card, Figures, Step
from benchmarks.scorecard.verdict import Fault, missed_goals, regressions

HEAD = (
    *("Step", "Site", "Failed requests", "Broken pages", "In two tabs", "Longest stall", "Shares in %"),
    *("Other figures", "Missed goals", "Clearly worse"),
)


def table(ours: Card, released: Card) -> str:
    """Return a table with a row for each step that a site has run."""
    rows = []
    for step in Step:
        if step in ours:
            worse = regressions(step, ours[step], released[step]) if step in released else []
            rows.append(_row(step, "ours", ours[step], worse))
        if step in released:
            rows.append(_row(step, "released", released[step], []))
    return markdown(HEAD, rows)


def _row(step: Step, site: str, figures: Figures, worse: list[Fault]) -> list[object]:
    return [
        step,
        site,
        figures.failed_requests,
        figures.broken_pages,
        figures.broken_in_two_tabs,
        f"{figures.stall:.1f} s",
        "/".join(f"{share:.0f}" for share in figures.shares),
        _other_figures(figures),
        ", ".join(missed_goals(step, figures)),
        ", ".join(worse),
    ]


def _other_figures(figures: Figures) -> str:
    if figures.canary_share is not None:
        return f"canary {figures.canary_share:.0f}%"
    if figures.cache_misses.total:
        return f"{figures.cache_misses} missed, {figures.changed_responses} changed"
    if figures.is_update_stopped:
        return f"`update` stopped after {figures.update_seconds:.0f} s"
    if figures.update_seconds:
        return f"`update` took {figures.update_seconds:.0f} s"
    return ""
