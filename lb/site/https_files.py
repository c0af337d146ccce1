"""Provides the values for HTTPS that come from disk: the certificates and the ACME account's thumbprint.

`lb.certificates` keeps a checked copy of each certificate. This module lists those copies in a crt-list file,
because a ``bind`` line has room for only a few certificates. The name of a crt-list is the digest of its
content, so a renewed certificate changes haproxy.cfg, and the applier reloads HAProxy.
"""

import hashlib
import logging
import math
import os
import re
from collections.abc import Callable
from pathlib import Path

import trio
from msgspec.structs import replace

from gossip.atomic_file import replace_file
from gossip.errors import ConfigError, os_reason
from gossip.safe_read import read_bounded
from lb.certificates.copies import Copies
from lb.certificates.crt_list import format_crt_list, parse_crt_list
from lb.certificates.selection import Certificate, CertificateSet
from lb.certificates.store import Automatic, CertificateStore
from lb.certificates.thumbprints import account_paths, acme_thumbprint, find_account_thumbprints
from lb.haproxy.render.https import Https, HttpsSettings
from lb.system.file_watch import WatchedFiles, stamps_of

log = logging.getLogger("lb")

CERTIFICATES_NAME = ".lb.certificates"
CRT_LISTS_NAME = ".lb.crt-lists"
CHALLENGE_MAP_NAME = ".lb.acme-challenges"
MAX_CRT_LISTS = 200
"""How many crt-lists are kept. A configuration in the history may still name an older list."""
POLL_INTERVAL = 0.5
"""Seconds between two polls while the account's files change, and between two attempts after an error."""
MAX_CRT_LIST_BYTES = 32 * 1024 * 1024
_CRT_LIST = re.compile(rb"/%s/([0-9a-f]{32})\b" % re.escape(CRT_LISTS_NAME).encode())


class HttpsFiles:
    """The certificates and the ACME account of `settings` and `automatic`. Copies are kept in `directory`.

    The certificates that were served before are read from `previous_directory`, by default from
    `directory`. The constructor blocks.

    Raises:
        ConfigError: `acme_account` cannot be read, or the crt-list cannot be written.
    """

    def __init__(
        self,
        settings: HttpsSettings,
        directory: Path,
        previous_directory: Path | None = None,
        automatic: Automatic | None = None,
    ) -> None:
        self.settings, self.automatic = settings, automatic
        self._challenge_map = "" if automatic is None else str(directory / CHALLENGE_MAP_NAME)
        self._lists = directory / CRT_LISTS_NAME
        self._copies = Copies(directory / CERTIFICATES_NAME)
        previous = (previous_directory or directory) / CERTIFICATES_NAME
        self._source = Path(settings.certificates) if settings.certificates else None
        self._store = CertificateStore(
            self._source, self._copies.directory, settings.retired_hosts, previous, automatic
        )
        self.certificates = self._store.scan(save=False)  # HAProxy may still reject the settings
        self._listed: tuple[str, tuple[Certificate, ...]] = "", ()  # the name and content of one crt-list
        self.account_warning = ""
        self.current = self._https(self._thumbprint())
        self._changed = trio.Event()  # the certificates or the account

    def served_by(self, config: bytes | None) -> CertificateSet:
        """Return the certificates of an HAProxy that runs `config`, with the problems of the source files.

        They differ from `certificates` while an update is pending, frozen or rolled back.
        """
        match = _CRT_LIST.search(config or b"")
        name = match[1].decode() if match else ""
        if name != self._listed[0]:
            self._listed = name, self._read_list(self._lists / name)
        return replace(self.certificates, certificates=self._listed[1])

    def _read_list(self, path: Path) -> tuple[Certificate, ...]:
        try:
            entries = parse_crt_list(read_bounded(path, "the crt-list", MAX_CRT_LIST_BYTES))
        except ConfigError:
            return ()
        known = {certificate.path: certificate for certificate in self.certificates.certificates}
        for unknown in entries.keys() - known.keys():
            if pair := self._copies.load(unknown.name):
                known[unknown] = self._copies.describe(pair)
        return tuple(
            replace(known[each], names=names or known[each].names)
            for each, names in entries.items()
            if each in known
        )

    async def watch(self, on_change: Callable[[], None]) -> None:
        """Follow the files until cancelled, and call `on_change` whenever `current` has changed."""
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._store.watch, self._note_certificates)
            nursery.start_soon(self._watch_account)
            logged = ""
            while True:
                self._changed = trio.Event()
                error = await self._refresh(on_change)
                problem = error or self.account_warning
                if problem and problem != logged:
                    log.warning("certificate problem", extra={"reason": problem})
                logged = problem
                with trio.move_on_after(POLL_INTERVAL if error else math.inf):
                    await self._changed.wait()

    async def _watch_account(self) -> None:
        with WatchedFiles(self._account_paths, stamps_of, POLL_INTERVAL) as files:
            stamps = None
            while True:
                stamps = await files.settled_change(stamps)
                self._changed.set()

    def _account_paths(self) -> list[Path]:
        if self.settings.acme_account:
            return [Path(self.settings.acme_account)]
        return [] if self._source is None else account_paths(self._source)

    def _note_certificates(self, certificates: CertificateSet) -> None:
        self.certificates = certificates
        self._changed.set()

    async def _refresh(self, on_change: Callable[[], None]) -> str:
        """Update `current`, and return an error message or ""."""
        error = ""
        try:
            # An account that has disappeared may be back in a moment, and answering for it does no harm.
            thumbprint = await trio.to_thread.run_sync(self._thumbprint) or self.current.thumbprint
        except ConfigError as unreadable:  # renewed certificates must be served nevertheless
            thumbprint, error = self.current.thumbprint, str(unreadable)
        try:
            https = await trio.to_thread.run_sync(self._https, thumbprint)
        except ConfigError as unwritable:
            return str(unwritable)
        if https != self.current:
            self.current = https
            on_change()
        return error

    def _https(self, thumbprint: str) -> Https:
        certificates = self.certificates.certificates
        content = format_crt_list(certificates)
        path = self._lists / hashlib.sha256(content).hexdigest()[:32]
        names = tuple(name for certificate in certificates for name in certificate.names)
        automatic_hosts = self.certificates.automatic_hosts
        https = Https(self.settings, str(path), names, thumbprint, self._challenge_map, automatic_hosts)
        try:
            self._write_list(path, content)
        except OSError as error:
            raise ConfigError(f"cannot write the list of certificates {path}: {os_reason(error)}") from None
        if self._challenge_map:
            _create(Path(self._challenge_map))
        return https

    def _write_list(self, path: Path, content: bytes) -> None:
        if path.is_file() and path.read_bytes() == content:
            return
        self._lists.mkdir(mode=0o700, exist_ok=True)
        older = sorted(self._lists.iterdir(), key=os.path.getmtime, reverse=True)
        replace_file(path, content, prefix=".new.", durable=True)
        for unused in older[MAX_CRT_LISTS:]:
            if unused != path:
                unused.unlink()

    def _thumbprint(self) -> str:
        """Return the thumbprint with which HAProxy answers challenges, or "" if there is no account."""
        if self.settings.acme_thumbprint:
            return self.settings.acme_thumbprint
        if self.settings.acme_account:
            return acme_thumbprint(Path(self.settings.acme_account))
        found = () if self._source is None else find_account_thumbprints(self._source)
        self.account_warning = (
            f"there are {len(found)} ACME accounts, and challenges are answered only for the oldest: "
            "set acme_account in [lb.https] to the key file of the right account"
            if len(found) > 1
            else ""
        )
        # An account that is added later must not displace the account that renews the certificates.
        return found[-1] if found else ""


def _create(path: Path) -> None:
    """Create the empty file `path` if it is missing, because HAProxy needs it to start."""
    try:
        path.touch(mode=0o600)
    except OSError as error:
        raise ConfigError(f"cannot create {path}: {os_reason(error)}") from None
