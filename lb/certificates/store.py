"""Keeps a checked copy of each certificate for HAProxy, and follows renewals.

HAProxy never reads the files that certbot or lego write, so a half-written file cannot break a reload or a
restart. The store copies each good certificate and its key into a combined file in the state directory. The
name of a combined file is the digest of its content. A renewal therefore changes a path in haproxy.cfg, and
is applied, recorded and rolled back like any other change of the configuration.

An index in the state directory names the last good combined file of each source file. That combined file
stays in use while its source is bad, also after a restart.
"""

import hashlib
import logging
import math
import os
import re
import threading
import time
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import lru_cache
from pathlib import Path

import msgspec
import trio

from gossip.atomic_file import replace_file
from gossip.errors import ConfigError, GossipError, os_reason
from gossip.safe_read import read_bounded
from lb.certificates.layouts import Source, file_stamp, find_sources, searched_directories
from lb.certificates.pem import CertificateError, KeyPair, combine
from lb.certificates.selection import (
    Certificate,
    CertificateSet,
    date_problem,
    format_time,
    select,
    should_replace,
)
from lb.file_watch import FileWatch

__all__ = ["Certificate", "CertificateSet", "CertificateStore"]

log = logging.getLogger("lb")

MAX_CERTIFICATES = 500
"""Maximum number of certificates in the directory. Certificates that are already in use are preferred."""
MAX_PEM_BYTES = 64 * 1024
"""Maximum size of a certificate file or key file. RSA-4096 with 100 names and a chain takes 12 KB."""
MAX_UNUSED_FILES = 2 * MAX_CERTIFICATES
"""How many replaced combined files are kept, because a recent configuration may still name them."""
POLL_INTERVAL = 0.5
"""Seconds between two polls while files change. Otherwise the store waits for the kernel's report.

Files are read when two polls agree, because a program may still be writing.
"""
PROBLEM_DELAY = 3.0
"""Seconds for which a problem must last before `CertificateStore.watch` reports it."""
RESCAN_INTERVAL = 60.0
"""Seconds between scans of unchanged files. Certificates expire, and a failed write may work later."""
INDEX_NAME = ".index"
_COMBINED_NAME = re.compile(r"[0-9a-f]{32}\.pem")
_TEMPORARY_PREFIX = ".new."


class CertificateStore:
    """Copies the certificates in the directory `source` into `state_dir`, which nothing else may use."""

    def __init__(self, source: Path, state_dir: Path) -> None:
        self._source = source.absolute()
        self._state_dir = state_dir.absolute()
        self._lock = threading.Lock()
        self._last_scan = CertificateSet()
        # Checking an RSA key can take 0.3 s, so unchanged files are checked only once.
        self._combine = lru_cache(maxsize=2 * MAX_CERTIFICATES)(combine)

    def scan(self) -> CertificateSet:
        """Read all certificates, and return those to serve. This method blocks, and raises no I/O error."""
        with self._lock:
            now = time.time()
            previous = self._read_index()
            current, problems = self._read_sources(previous, now)
            try:
                self._write_index(previous, current)
            except OSError as error:
                problems.append(f"cannot write to {self._state_dir}: {os_reason(error)}")
            served = select(current.values(), now)
            problems += [f"{c.source}: {problem}" for c in served if (problem := date_problem(c, now))]
            self._last_scan = CertificateSet(served, tuple(problems))
            return self._last_scan

    async def watch(self, on_change: Callable[[CertificateSet], None]) -> None:
        """Watch until cancelled, and call `on_change` whenever the set differs from the last known set.

        At first, the last known set is the result of the last `scan`, or the empty set.
        """
        with FileWatch() as watch:
            await self._follow_changes(watch, on_change)

    async def _follow_changes(self, watch: FileWatch, on_change: Callable[[CertificateSet], None]) -> None:
        known, logged = self._last_scan, CertificateSet()
        first_seen = dict.fromkeys(known.problems, -math.inf)
        latest, seen, scanned, rescan_at = known, None, None, 0.0
        while True:
            before, seen = seen, await trio.to_thread.run_sync(self._stamps, watch)
            if seen == before and (seen != scanned or trio.current_time() >= rescan_at):
                latest = await trio.to_thread.run_sync(self.scan)
                scanned, rescan_at = seen, trio.current_time() + RESCAN_INTERVAL
            now = trio.current_time()
            first_seen = {problem: first_seen.get(problem, now) for problem in latest.problems}
            lasting = tuple(problem for problem, since in first_seen.items() if now - since >= PROBLEM_DELAY)
            current = CertificateSet(latest.certificates, lasting)
            _log_changes(logged, current)
            logged = current
            if current != known:
                known = current
                on_change(current)
            await trio.sleep(POLL_INTERVAL)
            if seen == before and len(lasting) == len(first_seen):
                await watch.wait(rescan_at)

    def _stamps(self, watch: FileWatch) -> object:
        """Return a value that changes whenever a source file changes, and make `watch` follow the files."""
        try:
            directories = searched_directories(self._source)
            files = [path for source in find_sources(self._source) for path in source]
        except OSError as error:
            watch.follow((self._source,))
            return os_reason(error)
        watch.follow((*directories, *files))
        return sorted(directories), [(path, file_stamp(path)) for path in files]

    def _read_sources(
        self, previous: Mapping[str, Certificate], now: float
    ) -> tuple[dict[str, Certificate], list[str]]:
        """Return the certificate to use for each source file, and the problems."""
        try:
            sources = find_sources(self._source)
        except OSError as error:
            return dict(previous), [f"cannot read the certificates in {self._source}: {os_reason(error)}"]
        current, problems = {}, []
        if len(sources) > MAX_CERTIFICATES:
            problems.append(f"{self._source} has more than {MAX_CERTIFICATES} certificates; some are ignored")
            sources.sort(key=lambda source: str(source[0]) not in previous)
        for source in sources[:MAX_CERTIFICATES]:
            name = str(source[0])
            try:
                current[name] = self._import(source, previous.get(name), now)
            except GossipError as error:
                problem = str(error) if isinstance(error, ConfigError) else f"{name}: {error}"
                if name in previous:
                    current[name] = previous[name]
                    problem += "; the previous certificate stays in use"
                problems.append(problem)
        return current, problems

    def _import(self, source: Source, previous: Certificate | None, now: float) -> Certificate:
        """Check the files of `source`, and write the combined file.

        Raises:
            GossipError: the files cannot be used, or the combined file cannot be written.
        """
        pair = self._combine(tuple(_read(path) for path in source))
        certificate = self._describe(pair, str(source[0]))
        if previous is not None and not should_replace(previous, certificate, now):
            raise CertificateError(date_problem(certificate, now))
        with suppress(ConfigError):
            if _read(certificate.path) == pair.pem:
                return certificate
        try:
            self._write(certificate.path, pair.pem)
        except OSError as error:
            raise CertificateError(f"cannot write to {self._state_dir}: {os_reason(error)}") from None
        return certificate

    def _describe(self, pair: KeyPair, source: str) -> Certificate:
        return Certificate(
            path=self._state_dir / f"{hashlib.sha256(pair.pem).hexdigest()[:32]}.pem",
            names=pair.names,
            not_before=pair.not_before,
            not_after=pair.not_after,
            key_type=pair.key_type,
            source=source,
        )

    def _read_index(self) -> dict[str, Certificate]:
        """Return the last good certificate of each source file. Skip whatever is damaged."""
        try:
            content = read_bounded(self._state_dir / INDEX_NAME, "index")
            index = msgspec.json.decode(content, type=list[tuple[bytes, str]])
        except (ConfigError, msgspec.MsgspecError, ValueError):
            return {}
        certificates = {}
        for encoded_source, name in index[:MAX_CERTIFICATES]:
            source = os.fsdecode(encoded_source)
            with suppress(GossipError):
                certificate = self._describe(self._combine((_read(self._state_dir / name),)), source)
                if certificate.path.name == name:
                    certificates[source] = certificate
        return certificates

    def _write_index(self, previous: Mapping[str, Certificate], current: Mapping[str, Certificate]) -> None:
        """Store `current`, and delete the combined files that have been unused longest."""
        if current == previous:
            return
        # Paths are stored as bytes, because a file name need not be UTF-8.
        index = [(os.fsencode(source), certificate.path.name) for source, certificate in current.items()]
        self._write(self._state_dir / INDEX_NAME, msgspec.json.encode(index))
        in_use = {certificate.path for certificate in current.values()}
        for path in {certificate.path for certificate in previous.values()} - in_use:
            os.utime(path)  # the modification time of an unused file is the end of its use
        unused = [
            p for p in self._state_dir.iterdir() if _COMBINED_NAME.fullmatch(p.name) and p not in in_use
        ]
        unused.sort(key=lambda path: path.stat().st_mtime_ns, reverse=True)
        for path in unused[MAX_UNUSED_FILES:]:
            path.unlink()

    def _write(self, path: Path, content: bytes) -> None:
        self._state_dir.mkdir(mode=0o700, parents=True, exist_ok=True)
        self._state_dir.chmod(0o700)
        replace_file(path, content, prefix=_TEMPORARY_PREFIX, durable=True)


def _read(path: Path) -> bytes:
    return read_bounded(path, "the PEM file", MAX_PEM_BYTES)


def _log_changes(before: CertificateSet, after: CertificateSet) -> None:
    old = {certificate.source: certificate for certificate in before.certificates}
    for certificate in after.certificates:
        previous = old.pop(certificate.source, None)
        if previous == certificate:
            continue
        names, expires = ",".join(certificate.names), format_time(certificate.not_after)
        extra = {"file": certificate.source, "names": names, "expires": expires}
        if previous is None:
            log.info("certificate added", extra=extra)
        else:
            log.info("certificate renewed", extra=extra)
    for source in old:
        log.info("certificate removed", extra={"file": source})
    for problem in after.problems:
        if problem not in before.problems:
            log.warning("certificate problem", extra={"reason": problem})
