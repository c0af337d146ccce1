"""Says what ``--check`` has covered, and which paths it would have to ignore. This module does no I/O."""

from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence

from gossip.deploy.page import MAX_SHOWN_PATH, Page, path_of, shown_path
from gossip.deploy.skips import SkipReason
from gossip.text.phrases import counted
from gossip.text.shell import command_line

MAX_EXACT_PREFIXES = 5
"""Failed paths that each get their own ``--check-ignore``. More are grouped by their directories."""
_SKIPPED = {
    SkipReason.ROUTE: "that the routes send to another backend",
    SkipReason.FLAG: "that you have chosen to ignore",
}


def narrowest_prefixes(failed: Iterable[str], loaded: Sequence[str] = ()) -> tuple[str, ...]:
    """Return values of ``--check-ignore`` for the `failed` paths, but no directory with a `loaded` path."""
    paths = sorted({path.partition("?")[0][:MAX_SHOWN_PATH] for path in failed})
    if len(paths) <= MAX_EXACT_PREFIXES:
        return tuple(paths)
    groups = defaultdict(list)
    for path in paths:
        unused = (each for each in _prefixes(path) if not any(other.startswith(each) for other in loaded))
        groups[next(unused, path)].append(path)
    return tuple(map(_longest_common_prefix, groups.values()))


def _prefixes(path: str) -> list[str]:
    """Return the directories of `path` below the root, the widest first, and then `path` itself."""
    return [*(path[: end + 1] for end in range(1, len(path)) if path[end] == "/"), path]


def _longest_common_prefix(paths: Sequence[str]) -> str:
    return [each for each in _prefixes(paths[0]) if all(path.startswith(each) for path in paths)][-1]


def coverage(page: Page, *, needs_assets: bool) -> str:
    """Return what a passing check has covered, such as "/ and 12 files"."""
    text = shown_path(page.path) or f"only the first status of {shown_path(path_of(page.check))}"
    if needs_assets and page.is_html:
        text += f" and {counted(page.assets, 'file')}"
    omitted = []
    if page.other_hosts:
        omitted.append(f"{counted(len(page.other_hosts), 'file')} of other hosts, such as {_main_host(page)}")
    for reason, why in _SKIPPED.items():
        if paths := [path for path, each in page.skipped if each is reason]:
            omitted.append(f"{counted(len(paths), 'path')} {why}, such as {shown_path(paths[0])}")
    return f"{text}, but not {', nor '.join(omitted)}" if omitted else text


def no_asset_warnings(pages: Sequence[Page]) -> list[str]:
    """Return why ``--check-assets`` has requested no asset, if that is true of all `pages` of a service."""
    if any(page.assets or page.skipped for page in pages):
        return []
    return [f"{page.subject} {_why_no_assets(page)}" for page in pages if page.path]


def _why_no_assets(page: Page) -> str:
    if page.other_hosts:
        host = _main_host(page)
        flag = command_line("--check", f"http://{host}{path_of(page.check)}")
        return f"takes its files from {host}, so no file was checked: if that is your site, write {flag}"
    reason = "names no stylesheet or script" if page.is_html else "is not an HTML page"
    return f"{reason}, so no file was checked: give --check a page that has such files"


def _main_host(page: Page) -> str:
    return Counter(page.other_hosts).most_common(1)[0][0]
