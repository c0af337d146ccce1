"""Provides the values for HTTPS that come from disk: the certificates and the ACME account's thumbprint.

`lb.certificates` keeps a checked copy of each certificate. This module lists those copies in a crt-list file,
because a ``bind`` line has room for only a few certificates. The name of a crt-list is the digest of its
content, so a renewed certificate changes haproxy.cfg, and the applier reloads HAProxy.
"""

import hashlib
import logging
import os
from collections.abc import Callable
from pathlib import Path

import trio

from gossip.atomic_file import replace_file
from gossip.errors import ConfigError, os_reason
from lb.certificates.acme import account_directories, acme_thumbprint, find_account_thumbprints
from lb.certificates.store import CertificateSet, CertificateStore
from lb.file_watch import FileWatch
from lb.haproxy.render.https import Https, HttpsSettings

log = logging.getLogger("lb")

CERTIFICATES_NAME = ".lb.certificates"
CRT_LISTS_NAME = ".lb.crt-lists"
MAX_CRT_LISTS = 200
"""How many crt-lists are kept. A configuration in the history may still name an older list."""
POLL_INTERVAL = 0.5
"""Seconds between two attempts while an ACME account is expected, or the crt-list cannot be written."""
ACCOUNT_INTERVAL = 30.0
"""Seconds between two readings of a known ACME account."""


class HttpsFiles:
    """The certificates and the ACME account that `settings` name. The copies are kept in `directory`.

    The constructor blocks.

    Raises:
        ConfigError: `acme_account` cannot be read, or the crt-list cannot be written.
    """

    def __init__(self, settings: HttpsSettings, directory: Path) -> None:
        self.settings = settings
        self._lists = directory / CRT_LISTS_NAME
        self._store = CertificateStore(Path(settings.certificates), directory / CERTIFICATES_NAME)
        self.certificates = self._store.scan()
        self.account_warning = ""
        self.current = self._read()
        self._refreshed = trio.CancelScope()  # the wait after a refresh, which new certificates cancel

    async def watch(self, on_change: Callable[[], None]) -> None:
        """Follow the files until cancelled, and call `on_change` whenever `current` has changed."""
        with FileWatch() as watch:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._store.watch, self._note_certificates)
                logged = ""
                while True:
                    self._refreshed = trio.CancelScope()
                    error = await self._refresh(on_change)
                    problem = error or self.account_warning
                    if problem and problem != logged:
                        log.warning("certificate problem", extra={"reason": problem})
                    logged = problem
                    with self._refreshed:
                        await self._wait_for_refresh(watch, has_failed=bool(error))

    async def _wait_for_refresh(self, watch: FileWatch, *, has_failed: bool) -> None:
        """Wait until the account should be read again. A site without ACME never gets an account."""
        if has_failed or self.current.thumbprint:
            await trio.sleep(POLL_INTERVAL if has_failed else ACCOUNT_INTERVAL)
            return
        directories = account_directories(Path(self.settings.certificates))
        await trio.to_thread.run_sync(watch.follow, directories)
        await trio.sleep(POLL_INTERVAL)
        if not await trio.to_thread.run_sync(any, map(os.path.exists, directories)):
            await watch.wait()

    def _note_certificates(self, certificates: CertificateSet) -> None:
        self.certificates = certificates
        self._refreshed.cancel()

    async def _refresh(self, on_change: Callable[[], None]) -> str:
        """Update `current`, and return an error message or ""."""
        error = ""
        try:
            thumbprint = await trio.to_thread.run_sync(self._thumbprint)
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

    def _read(self) -> Https:
        return self._https(self._thumbprint())

    def _https(self, thumbprint: str) -> Https:
        certificates = self.certificates.certificates
        content = b"".join(bytes(certificate.path) + b"\n" for certificate in certificates)
        path = self._lists / hashlib.sha256(content).hexdigest()[:32]
        names = tuple(name for certificate in certificates for name in certificate.names)
        https = Https(self.settings, str(path), names, thumbprint)
        try:
            self._write_list(path, content)
        except OSError as error:
            raise ConfigError(f"cannot write the list of certificates {path}: {os_reason(error)}") from None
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
        found = find_account_thumbprints(Path(self.settings.certificates))
        self.account_warning = (
            f"there are {len(found)} ACME accounts, and challenges are answered only for the oldest: "
            "set acme_account in [lb.https] to the key file of the right account"
            if len(found) > 1
            else ""
        )
        # An account that is added later must not displace the account that renews the certificates.
        return found[-1] if found else ""
