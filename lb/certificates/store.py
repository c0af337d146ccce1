"""Keeps a checked copy of each certificate for HAProxy, and follows renewals.

HAProxy never reads the files that certbot or lego write, so a half-written file cannot break a reload or a
restart. A scan takes these steps:

1. `layouts` lists the files, and `pairing` finds each certificate's chain and key among them. A routed
   host without such a certificate gets the certificate that `automatic` has ordered.
2. `selection` chooses among those certificates and the certificates that were served before.
3. `copies` writes a combined file for each chosen certificate. Its name is the digest of its content. So a
   renewal changes haproxy.cfg, and is applied, recorded and rolled back like any other change.

Every file that is not served appears in the result with a reason.
"""

import logging
import math
import threading
import time
from collections.abc import Callable, Collection, Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

import trio
from msgspec.structs import replace

from gossip.errors import ConfigError, os_reason
from gossip.safe_read import read_bounded
from lb.certificates.automatic.storage import STORAGE_NAME, Storage
from lb.certificates.copies import Copies
from lb.certificates.layouts import Listing, list_files
from lb.certificates.pairing import Inventory, pair_up
from lb.certificates.pem import KeyPair
from lb.certificates.selection import Certificate, CertificateSet, Trust, defect, format_time, keep, select
from lb.system.file_watch import WatchedFiles, stamps_of

log = logging.getLogger("lb")

MAX_CERTIFICATES = 500
"""Maximum number of served certificates. Certificates for names that are already served are preferred."""
MAX_PEM_BYTES = 64 * 1024
"""Maximum size of a certificate file or key file. RSA-4096 with 100 names and a chain takes 12 KB."""
POLL_INTERVAL = 0.5
"""Seconds between two polls while files change."""
PROBLEM_DELAY = 3.0
"""Seconds for which a problem must last before `CertificateStore.watch` reports it."""
RESCAN_INTERVAL = 60.0
"""Seconds between scans of unchanged files. Certificates expire, and a failed write may work later."""


class Automatic(NamedTuple):
    """The routed host names for which gossip-lb may order certificates, and where it stores them."""

    hosts: tuple[str, ...]
    storage: Storage


class CertificateStore:
    """Copies the certificates of `source` and `automatic` into `state_dir`, which nothing else may use.

    The certificates that were served before are read from `previous_dir`, by default from `state_dir`. They
    are not kept for the names in `retired_hosts`. The constructor blocks.
    """

    def __init__(
        self,
        source: Path | None,
        state_dir: Path,
        retired_hosts: Collection[str] = (),
        previous_dir: Path | None = None,
        automatic: Automatic | None = None,
    ) -> None:
        self._source = None if source is None else source.absolute()
        self._automatic = automatic
        self._copies = Copies(state_dir)
        self._retired_hosts = frozenset(retired_hosts)
        self._lock = threading.Lock()
        self._last_scan = CertificateSet()
        index = Copies(previous_dir or state_dir).load_index()
        self._served = {self._copies.describe(pair, source): pair for source, pair in index}
        self._saved = list(self._served)

    def scan(self, *, save: bool = True) -> CertificateSet:
        """Read all certificates, and return those to serve. This method blocks, and raises no I/O error.

        Without `save`, the next run will not keep these certificates. That suits settings not yet in effect.
        """
        with self._lock:
            now = time.time()
            inventory = _read_files(self._list_source())
            automatic_hosts = self._add_automatic(inventory, now)
            found = {self._copies.describe(pair, str(path)): pair for path, pair in inventory.pairs.items()}
            served = self._choose(found, inventory, now)
            try:
                for pair in self._pairs_of(served, found).values():
                    self._copies.add(pair)
            except OSError as error:
                self._note_write_error(inventory, error)
                for uncopied in [each for each, pair in found.items() if not self._copies.has(pair)]:
                    inventory.problems[Path(uncopied.source)] = "the certificate cannot be copied"
                    del found[uncopied]
                served = self._choose(found, inventory, now)
            self._served = self._pairs_of(served, found)
            if save:
                self._save(served, inventory)
            explained = _explain(served, list(found), inventory, now)
            self._last_scan = replace(explained, automatic_hosts=automatic_hosts)
            return self._last_scan

    def _list_source(self) -> Listing:
        return Listing() if self._source is None else list_files(self._source)

    def _add_automatic(self, inventory: Inventory, now: float) -> tuple[str, ...]:
        """Add the ordered certificates of the hosts that `inventory` does not cover. Return those hosts."""
        if self._automatic is None:
            return ()
        own = (self._copies.describe(pair) for pair in inventory.pairs.values())
        valid = CertificateSet(tuple(each for each in own if each.is_valid_at(now)))
        hosts = tuple(host for host in self._automatic.hosts if not valid.covers(host))[:MAX_CERTIFICATES]
        ordered = pair_up(self._automatic.storage.certificate_files(hosts))
        inventory.pairs.update(ordered.pairs)
        inventory.parts.update(ordered.parts)
        inventory.problems.update(ordered.problems)
        self._served = {each: pair for each, pair in self._served.items() if _may_be_kept(each, hosts)}
        return hosts

    def _choose(self, found: Collection[Certificate], inventory: Inventory, now: float) -> list[Certificate]:
        chosen = select([*found, *keep(self._served, list(found), self._retired_hosts, now)], now)
        if len(chosen) <= MAX_CERTIFICATES:
            return list(chosen)
        directory = self._source or self._copies.directory
        inventory.problems[directory] = f"there are more than {MAX_CERTIFICATES} certificates"
        in_use = {name for certificate in self._served for name in certificate.names}
        preferred = set(sorted(chosen, key=lambda each: in_use.isdisjoint(each.names))[:MAX_CERTIFICATES])
        return [each for each in chosen if each in preferred]

    def _pairs_of(
        self, served: Sequence[Certificate], found: Mapping[Certificate, KeyPair]
    ) -> dict[Certificate, KeyPair]:
        """Return each of `served` with all its names, and its content."""
        pairs = {certificate.path: pair for certificate, pair in (*self._served.items(), *found.items())}
        return {self._copies.describe(pairs[each.path], each.source): pairs[each.path] for each in served}

    def _save(self, served: list[Certificate], inventory: Inventory) -> None:
        try:
            self._copies.save_index(served, self._saved)
            self._saved = served
        except OSError as error:
            self._note_write_error(inventory, error)

    def _note_write_error(self, inventory: Inventory, error: OSError) -> None:
        inventory.problems[self._copies.directory] = f"cannot write to the directory: {os_reason(error)}"

    async def watch(self, on_change: Callable[[CertificateSet], None]) -> None:
        """Watch until cancelled, and call `on_change` whenever the set differs from the last known set.

        At first, the last known set is the result of the last `scan`, or the empty set.
        """
        known, logged = self._last_scan, CertificateSet()
        report_at = dict.fromkeys(known.problems, -math.inf)
        stamps, deadline = None, math.inf
        with WatchedFiles(self._watched_paths, stamps_of, POLL_INTERVAL) as files:
            while True:
                stamps = await files.settled_change(stamps, deadline)
                latest = await trio.to_thread.run_sync(self.scan)
                now = trio.current_time()
                report_at = {each: report_at.get(each, now + PROBLEM_DELAY) for each in latest.problems}
                deadline = min([now + RESCAN_INTERVAL, *(at for at in report_at.values() if at > now)])
                current = replace(latest, problems=tuple(each for each, at in report_at.items() if at <= now))
                _log_changes(logged, current)
                logged = current
                if current != known:
                    known = current
                    on_change(current)

    def _watched_paths(self) -> list[Path]:
        listing = self._list_source()
        ordered = [] if self._automatic is None else [self._automatic.storage.hosts_directory]
        return [*listing.directories, *listing.files, *ordered]


def _may_be_kept(certificate: Certificate, automatic_hosts: Collection[str]) -> bool:
    """Return whether a served certificate may outlast its source.

    After a change of the authority, an ordered certificate stays until the new authority has issued one. A
    staging certificate does not stay, because clients reject it.
    """
    if STORAGE_NAME not in Path(certificate.source).parts:
        return True
    return certificate.trust is not Trust.STAGING and any(map(certificate.covers, automatic_hosts))


def _read_files(listing: Listing) -> Inventory:
    contents = {}
    for path in listing.files:
        try:
            contents[path] = read_bounded(path, "the file", MAX_PEM_BYTES)
        except ConfigError as error:
            listing.problems[path] = str(error).replace(f" {path}", "", 1)
    inventory = pair_up(contents)
    inventory.problems.update(listing.problems)
    inventory.notes.update(listing.notes)
    return inventory


def _explain(
    served: Sequence[Certificate], found: Sequence[Certificate], inventory: Inventory, now: float
) -> CertificateSet:
    """Return `served` with the problems, and with the reason for each file that is not used."""
    problems, unused = dict(inventory.problems), dict(inventory.notes)
    for certificate in found:
        reason = defect(certificate, now) or "other certificates are served instead"
        unused[Path(certificate.source)] = reason
    for certificate in (each for each in served if not each.is_kept):
        source = Path(certificate.source)
        for part in inventory.parts[source]:
            unused.pop(part, None)
        is_deliberate = certificate.trust is Trust.SELF_SIGNED and certificate.is_valid_at(now)
        if (problem := defect(certificate, now)) and not is_deliberate:
            problems[source] = problem
    for certificate in (each for each in served if each.is_kept):
        source = Path(certificate.source)
        cause = "the new certificate lacks a name" if source in inventory.pairs else "the file is not found"
        cause = problems.get(source) or unused.pop(source, cause)
        problems[source] = (
            f"{cause}; the previous certificate stays in use for {', '.join(certificate.names)} until "
            f"{format_time(certificate.not_after)}, unless you add the names to retired_hosts in [lb.https]"
        )
    return CertificateSet(
        tuple(served),
        tuple(f"{path}: {problem}" for path, problem in sorted(problems.items())),
        tuple((str(path), reason) for path, reason in sorted(unused.items())),
    )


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
