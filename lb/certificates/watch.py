"""Scans the certificates whenever their files change, and logs the differences."""

import logging
import math
from collections.abc import Callable, Iterable, Sequence
from pathlib import Path

import trio
from msgspec.structs import replace

from lb.certificates.decisions import next_change
from lb.certificates.published import CertificateSet, format_time
from lb.certificates.store import Scan
from lb.system.file_watch import WatchedFiles, stamps_of

log = logging.getLogger("lb")

POLL_INTERVAL = 0.5
"""Seconds between two polls while files change."""
PROBLEM_DELAY = 3.0
"""Seconds for which a problem must last before it is reported."""
RESCAN_INTERVAL = 60.0
"""Seconds between scans of unchanged files. The clock may be set, and a failed write may work later."""


async def watch_files(
    paths: Callable[[], Sequence[Path]],
    scan: Callable[[], Scan],
    known_problems: Iterable[str],
    on_scan: Callable[[Scan], None],
) -> None:
    """Pass each result of `scan` to `on_scan`, until cancelled. `paths` and `scan` run in a thread.

    A problem that is not among `known_problems` is left out until it has lasted for `PROBLEM_DELAY`.
    """
    logged = CertificateSet()
    report_at = dict.fromkeys(known_problems, -math.inf)
    stamps, deadline = None, math.inf
    with WatchedFiles(paths, stamps_of, POLL_INTERVAL) as files:
        while True:
            stamps = await files.settled_change(stamps, deadline)
            situation, latest = await trio.to_thread.run_sync(scan)
            now = trio.current_time()
            report_at = {each: report_at.get(each, now + PROBLEM_DELAY) for each in latest.problems}
            delay = min(RESCAN_INTERVAL, next_change(situation) - situation.now)
            deadline = min([now + delay, *(at for at in report_at.values() if at > now)])
            current = replace(latest, problems=tuple(each for each, at in report_at.items() if at <= now))
            _log_changes(logged, current)
            logged = current
            on_scan(Scan(situation, current))


def _log_changes(before: CertificateSet, after: CertificateSet) -> None:
    old_paths, new_paths = ({each.path for each in found.certificates} for found in (before, after))
    old_sources, new_sources = ({each.source for each in found.certificates} for found in (before, after))
    for certificate in (each for each in after.certificates if each.path not in old_paths):
        names, expires = ",".join(certificate.names), format_time(certificate.not_after)
        extra = {"file": certificate.source, "names": names, "expires": expires}
        if certificate.source in old_sources:
            log.info("certificate renewed", extra=extra)
        else:
            log.info("certificate added", extra=extra)
    for certificate in before.certificates:
        if certificate.path not in new_paths and certificate.source not in new_sources:
            log.info("certificate removed", extra={"file": certificate.source})
    for file, reason in sorted({*after.unused} - {*before.unused}):
        log.info("certificate file not used", extra={"file": file, "reason": reason})
    for problem in sorted({*after.problems} - {*before.problems}):
        log.warning("certificate problem", extra={"reason": problem})
