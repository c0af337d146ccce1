"""Judges a checked page by the baseline of the previous release. This module does no I/O.

The check asks a server directly, so it must guess the Host, and knows neither the routes nor the path rules.
A wrong guess affects both releases alike. Beyond the first status, the check therefore rejects only what the
previous release does better. Each fault that the previous release *excuses* causes a warning.

An excuse is narrow. A fault of the redirects excuses only the same kind of fault. A failed asset excuses the
same status in its *group*: the widest of these sets in which no asset loads, in either release.

1. All assets, as behind a stripped prefix.
2. A top-level directory with several assets, as if another backend serves ``/static/``.
3. The asset's path with any query, as for a file that has always been missing.
4. The asset's exact URL.

If the old files were deleted before the deploy, only the first two sets apply. They excuse nothing in a new
release that serves any of its files.
"""

from collections import Counter
from collections.abc import Sequence
from shlex import quote
from typing import NamedTuple

from gossip.deploy.page import Asset, Page, RedirectFault, path_of, shown_path
from gossip.drain.baselines import Baseline, digest
from gossip.text.phrases import counted


class Judgement(NamedTuple):
    """Why a page fails the check, or else what went unchecked."""

    problem: str = ""
    warning: str = ""


class _Groups(NamedTuple):
    """The names of the sets that contain one asset, the widest first."""

    all_assets: str
    directory: str
    path: str
    url: str

    @classmethod
    def of(cls, asset: Asset) -> "_Groups":
        path = asset.path.partition("?")[0]
        top, slash, _ = path.removeprefix("/").partition("/")
        return cls("*", f"/{top}/*" if slash else path, path, f"={asset.path}")


def baseline_of(page: Page) -> Baseline:
    """Return the baseline by which the successor of the release with `page` is judged."""
    if page.fault is not None:
        return Baseline(faults=frozenset({digest(page.check, page.fault.name)}))
    loading = _loading_groups(page)
    failed = {asset: _Groups.of(asset) for asset in page.failed_assets}
    failures_by_directory = Counter(groups.directory for groups in failed.values())
    faults = set()
    for asset, groups in failed.items():
        is_alone = failures_by_directory[groups.directory] == 1  # which shows nothing about the directory
        candidates = groups._replace(directory=groups.path) if is_alone else groups
        widest = next(group for group in candidates if group not in loading)
        faults.add(_excuse(page, asset, widest))
    return Baseline(frozenset({_working_digest(page.check)}), frozenset(faults))


def has_worked(check: str, baseline: Baseline) -> bool:
    """Return whether the redirects of `check` have worked with the release of `baseline`."""
    return _working_digest(check) in baseline.working


def _working_digest(check: str) -> str:
    return digest(path_of(check))  # an error advises a retry with another Host, which must fail too


def _excuse(page: Page, asset: Asset, group: str) -> str:
    return digest(page.check, group, str(asset.status))


def _loading_groups(page: Page) -> set[str]:
    """Return the groups in which at least one asset loads."""
    return {group for asset in page.assets if not asset.problem for group in _Groups.of(asset)}


def judge(page: Page, baseline: Baseline, *, needs_assets: bool) -> Judgement:
    """Return whether `page` passes. `needs_assets` stands for ``--check-assets``."""
    if page.fault is None:
        return _judge_assets(page, baseline)
    problem = f"{page.subject} {page.problem}"
    advice = "only the first status was checked: give --check the Host and the path of the final page"
    if digest(page.check, page.fault.name) in baseline.faults:
        return Judgement(warning=f"{problem}, as with the previous release, so {advice}")
    if not has_worked(page.check, baseline) and _may_spare_visitors(page.fault, needs_assets=needs_assets):
        return Judgement(warning=f"{problem}, which visitors may not meet, so {advice}")
    return Judgement(problem + _host_note(page))


def _may_spare_visitors(fault: RedirectFault, *, needs_assets: bool) -> bool:
    """Return whether `fault` only warns if nothing shows that the previous release did better."""
    if fault is RedirectFault.GROWING_PATH:
        return True
    if needs_assets:  # the assets cannot be checked without the page
        return False
    return fault in (RedirectFault.HTTPS_LOOP, RedirectFault.LOOP_AT_OTHER_PATH)


def _judge_assets(page: Page, baseline: Baseline) -> Judgement:
    loading, failed = _loading_groups(page), page.failed_assets
    for asset in failed:
        excuses = (_excuse(page, asset, group) for group in _Groups.of(asset) if group not in loading)
        if baseline.faults.isdisjoint(excuses):
            return Judgement(_asset_problem(page, asset) + _host_note(page))
    if not failed:
        return Judgement()
    return Judgement(
        warning=f"{_asset_problem(page, failed[0])}, as with the previous release, so "
        f"{counted(len(failed), 'file')} went unchecked: to check a file that visitors get, "
        "add --check with the Host and the path that its server receives"
    )


def _asset_problem(page: Page, asset: Asset) -> str:
    return f"{page.subject} needs {shown_path(asset.path)}, which {asset.problem}"


def _host_note(page: Page) -> str:
    is_chosen = page.check.startswith("http://")
    return f" for the Host {page.host}" + ("" if is_chosen else " (--check http://HOST/PATH sends another)")


def coverage(page: Page, *, needs_assets: bool) -> str:
    """Return what a passing check has covered, such as "/ and 12 files"."""
    if not page.path:
        return f"only the first status of {shown_path(path_of(page.check))}"
    text = shown_path(page.path)
    if not (needs_assets and page.is_html):
        return text
    text += f" and {counted(len(page.assets) - len(page.failed_assets), 'file')}"
    if page.other_hosts:
        text += (
            f", but not {counted(len(page.other_hosts), 'file')} of other hosts, such as {_main_host(page)}"
        )
    return text


def no_asset_warnings(pages: Sequence[Page]) -> list[str]:
    """Return why ``--check-assets`` has requested no asset, if that is true of all `pages` of a service."""
    if any(page.assets for page in pages):
        return []
    return [f"{page.subject} {_why_no_assets(page)}" for page in pages if page.path]


def _why_no_assets(page: Page) -> str:
    if page.other_hosts:
        host = _main_host(page)
        advice = f"if that is your site, write --check {quote(f'http://{host}{path_of(page.check)}')}"
        return f"takes its files from {host}, so no file was checked: {advice}"
    reason = "names no stylesheet or script" if page.is_html else "is not an HTML page"
    return f"{reason}, so no file was checked: give --check a page that has such files"


def _main_host(page: Page) -> str:
    return Counter(page.other_hosts).most_common(1)[0][0]
