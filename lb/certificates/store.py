"""Keeps a checked copy of each certificate for HAProxy. All functions block.

HAProxy never reads the files that certbot or lego write, so a half-written file cannot break a reload or a
restart. A scan takes these steps:

1. `layouts` lists the operator's files, and `pairing` finds each certificate's chain and key among them.
   The certificates that `automatic` has ordered are read too.
2. `decisions` chooses among those certificates and the certificates that were served before.
3. `copies` writes a combined file for each chosen certificate. Its name is the digest of its content. So a
   renewal changes haproxy.cfg, and is applied, recorded and rolled back like any other change.

Every file that is not served appears in the result with a reason.
"""

import threading
import time
from collections.abc import Callable, Container, Iterator, Sequence
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from gossip.errors import ConfigError, os_reason
from gossip.system.safe_read import read_bounded
from lb.certificates import decisions
from lb.certificates.automatic.storage import Storage
from lb.certificates.copies import Copies
from lb.certificates.decisions import Situation, certificates_to_serve, exceeds_limit, hosts_to_order
from lb.certificates.layouts import Listing, list_files
from lb.certificates.pairing import Inventory, pair_up
from lb.certificates.pem import KeyPair
from lb.certificates.published import Certificate, CertificateSet, Origin, Trust, format_time
from lb.certificates.selection import defect
from lb.certificates.settings import CertificateSettings

CERTIFICATES_NAME = ".lb.certificates"
MAX_PEM_BYTES = 64 * 1024
"""Maximum size of a certificate file or key file. RSA-4096 with 100 names and a chain takes 12 KB."""


class Scan(NamedTuple):
    """What a scan has read, and the certificates to serve, whose copies exist."""

    situation: Situation
    found: CertificateSet


class CertificateStore:
    """The certificates of the haproxy.cfg in `directory`. With `scratch`, the copies are written there.

    `pinned` returns the copies that must not be deleted, however long they have been unused.

    Attributes:
        indexed: the certificates that the next run keeps. At first, those that the previous run has served.
    """

    def __init__(
        self, directory: Path, scratch: Path | None = None, pinned: Callable[[], Container[Path]] = tuple
    ) -> None:
        self._pinned = pinned
        self._directory = directory
        self.copies = Copies((scratch or directory) / CERTIFICATES_NAME)
        self._lock = threading.Lock()
        index = list(Copies(directory / CERTIFICATES_NAME).load_index())
        self.indexed = tuple(self.copies.describe(pair, source, origin) for source, origin, pair in index)
        # The content of the served certificates, from which a deleted copy is restored.
        self._pairs = {self.copies.describe(pair).path: pair for _, _, pair in index}

    def scan(self, settings: CertificateSettings, previous: Sequence[Certificate], *, save: bool) -> Scan:
        """Read all certificates, and choose among them and the `previous` ones. This raises no I/O error.

        Without `save`, the next run will not keep the result. That suits settings not yet in effect.
        """
        with self._lock:
            inventory, found = self._read(settings)
            before = dict(self._with_content(previous))
            pairs = {certificate.path: pair for certificate, pair in (before | found).items()}
            situation = Situation(
                settings=settings, now=time.time(), found=tuple(found), previous=tuple(before)
            )
            served = certificates_to_serve(situation)
            try:
                for certificate in served:
                    self.copies.add(pairs[certificate.path])
            except OSError as error:
                self._note_write_error(inventory, error)
                uncopied = {each for each, pair in found.items() if not self.copies.has(pair)}
                for certificate in uncopied:
                    inventory.problems[Path(certificate.source)] = "the certificate cannot be copied"
                situation = replace(situation, found=tuple(each for each in found if each not in uncopied))
                served = certificates_to_serve(situation)
            if exceeds_limit(situation):
                directory = settings.source or self.copies.directory
                inventory.problems[directory] = (
                    f"there are more than {decisions.MAX_CERTIFICATES} certificates"
                )
            if save:
                self._pairs = {each.path: pairs[each.path] for each in served}
                self._save(served, inventory)
            return Scan(situation, _explain(served, situation, inventory))

    def watched_paths(self, settings: CertificateSettings) -> list[Path]:
        """Return the files and directories whose change can change the result of `scan`."""
        listing, storage = _list_source(settings), self.storage(settings)
        ordered = [] if storage is None else [storage.hosts_directory]
        return [*listing.directories, *listing.files, *ordered]

    def storage(self, settings: CertificateSettings) -> Storage | None:
        """Return where the orders are stored, or None without automatic certificates."""
        return None if settings.acme is None else Storage(self._directory, settings.acme.directory_url)

    def _read(self, settings: CertificateSettings) -> tuple[Inventory, dict[Certificate, KeyPair]]:
        inventory, storage = _read_files(_list_source(settings)), self.storage(settings)
        ordered = pair_up({} if storage is None else storage.certificate_files(settings.hosts))
        found = {
            self.copies.describe(pair, str(path), origin): pair
            for origin, each in ((Origin.OPERATOR, inventory), (Origin.ORDERED, ordered))
            for path, pair in each.pairs.items()
        }
        inventory.pairs.update(ordered.pairs)
        inventory.parts.update(ordered.parts)
        inventory.problems.update(ordered.problems)
        return inventory, found

    def _with_content(self, served: Sequence[Certificate]) -> Iterator[tuple[Certificate, KeyPair]]:
        """Yield each of `served` with all its names, and its content."""
        for each in served:
            if pair := self._pairs.get(each.path) or self.copies.load(each.path.name):
                yield self.copies.describe(pair, each.source, each.origin), pair

    def _save(self, served: tuple[Certificate, ...], inventory: Inventory) -> None:
        try:
            self.copies.save_index(served, self.indexed, self._pinned)
            self.indexed = served
        except OSError as error:
            self._note_write_error(inventory, error)

    def _note_write_error(self, inventory: Inventory, error: OSError) -> None:
        inventory.problems[self.copies.directory] = f"cannot write to the directory: {os_reason(error)}"


def _list_source(settings: CertificateSettings) -> Listing:
    return Listing() if settings.source is None else list_files(settings.source)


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


def _explain(served: Sequence[Certificate], situation: Situation, inventory: Inventory) -> CertificateSet:
    """Return `served` with the problems, and with the reason for each file that is not used."""
    problems, unused, now = dict(inventory.problems), dict(inventory.notes), situation.now
    for certificate in situation.found:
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
        cause = problems.get(source) or unused.pop(source, _why_kept(certificate, situation, inventory))
        problems[source] = (
            f"{cause}; the previous certificate stays in use for {', '.join(certificate.names)} until "
            f"{format_time(certificate.not_after)}, unless you add the names to retired_hosts in [lb.https]"
        )
    return CertificateSet(
        tuple(served),
        tuple(f"{path}: {problem}" for path, problem in sorted(problems.items())),
        tuple((str(path), reason) for path, reason in sorted(unused.items())),
        hosts_to_order(situation),
        situation.settings.acme.directory_url if situation.settings.acme else None,
    )


def _why_kept(certificate: Certificate, situation: Situation, inventory: Inventory) -> str:
    if certificate.origin is Origin.ORDERED and situation.settings.acme is None:
        return "the certificate is not renewed without acme_email"
    if certificate.origin is Origin.ORDERED:
        return "the authority has not issued a replacement"
    if Path(certificate.source) in inventory.pairs:
        return "the new certificate lacks a name"
    return "the file is not found"
