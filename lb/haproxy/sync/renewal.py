"""Gives the worker renewed certificates without a reload, which would close its WebSockets.

A renewal changes haproxy.cfg, because that file then names a new crt-list. The caller has already swapped
haproxy.cfg, so a restart of HAProxy serves the new certificates.

Two records on disk describe the worker: `WorkerTrust` has its configuration, and `CertificateFiles` has the
digest of its certificate files. gossip-lb may crash after any step, so both records keep the old value until
the worker has every new certificate:

    step                         worker reports   WorkerTrust   CertificateFiles   after a crash
    1. add the new values        old              old, new      old, new           all are replaced again
    2. replace the certificates  old              old, new      old, new           all are replaced again
    3. send the new digest       new              new           old, new           the renewal counts as done
    4. record the new files      new              new           new
"""

import logging
from collections.abc import Callable
from contextlib import suppress

import trio
from msgspec import Struct

from lb.certificates.published import Replacement
from lb.haproxy.api.client import HAProxy
from lb.haproxy.api.command_socket import HAProxyError, TimedOutError
from lb.haproxy.api.server_table import ServerTable
from lb.haproxy.api.ssl_certificates import replace_certificates
from lb.haproxy.config.parsed_config import ParsedConfig
from lb.haproxy.sync.certificate_files import CertificateFiles
from lb.haproxy.sync.running_config import RunningConfig
from lb.haproxy.sync.runtime_or_reload import may_be_renewal
from lb.policy.view import WorkerIdentity

log = logging.getLogger("lb")

FindRenewal = Callable[[bytes, bytes, bool], list[Replacement] | None]
"""`lb.certificates.service` provides this function, because it owns the certificates.

It takes the running configuration, the desired one, and whether the worker's certificates are known. It
returns the certificates to replace (all, if they are unknown), or None if only a reload can apply the change.
"""


class Renewal(Struct, frozen=True):
    """Replace certificates through the Runtime API, after which the worker runs `desired`."""

    worker: WorkerIdentity
    previous: ParsedConfig
    desired: ParsedConfig
    replacements: list[Replacement]
    old_files_digest: str  # of the certificate files that the worker has loaded
    new_files_digest: str  # of all certificate files that `desired` names


class Renewer:
    """Plans and performs the renewals of the worker behind `haproxy`."""

    def __init__(
        self, haproxy: HAProxy, running: RunningConfig, files: CertificateFiles, find: FindRenewal
    ) -> None:
        self._haproxy = haproxy
        self._running = running
        self._files = files
        self._find = find
        self._failed_worker: WorkerIdentity | None = None  # in which a renewal has failed

    async def plan(self, desired: ParsedConfig, table: ServerTable) -> Renewal | None:
        """Return the renewal that makes the worker of `table` run `desired`, or None if it needs a reload.

        The worker is not changed. `RunningConfig.track_config` may record it as trusted.
        """
        worker_config = await self._running.track_config(table)
        if worker_config is None or not worker_config.is_trusted:
            return None  # the worker's configuration is unknown
        if table.worker == self._failed_worker:
            return None  # a reload must repair the last attempt
        previous = worker_config.config
        if not may_be_renewal(previous, desired):
            return None  # the change is not just a new set of certificates
        return await self._compare_certificates(table.worker, previous, desired)

    async def _compare_certificates(
        self, worker: WorkerIdentity, previous: ParsedConfig, desired: ParsedConfig
    ) -> Renewal | None:
        # Take this digest before `_find` reads the certificates. If a file changes in between, the recorded
        # digest no longer matches the files, which causes a reload.
        new_files_digest = await self._files.digest(desired.content)
        if new_files_digest is None:
            return None  # `desired` has no certificates
        loaded = await self._files.loaded_with(worker, previous.content)
        if loaded is None:
            return None  # an operator has changed a certificate file since the worker loaded it
        # An interrupted renewal may have replaced any certificate. `loaded.digest` is still the old digest.
        are_certificates_known = not loaded.is_mid_renewal
        replacements = await trio.to_thread.run_sync(
            self._find, previous.content, desired.content, are_certificates_known
        )
        if replacements is None:
            return None  # the Runtime API cannot apply this change of the certificates
        return Renewal(
            worker=worker,
            previous=previous,
            desired=desired,
            replacements=replacements,
            old_files_digest=loaded.digest,
            new_files_digest=new_files_digest,
        )

    async def perform(self, renewal: Renewal) -> bool:
        """Carry out `renewal`, and return whether that worked. If not, the worker needs a reload."""
        # Step 1. A crash between these writes is harmless, because no certificate has been replaced yet.
        await self._running.trust.begin_renewal(renewal.previous.content, renewal.desired.content)
        await self._files.begin_renewal(renewal.worker, renewal.old_files_digest, renewal.new_files_digest)
        try:
            await replace_certificates(self._haproxy.sockets.admin, renewal.replacements)  # step 2
            await self._send_digest(renewal.desired)  # step 3
        except HAProxyError as error:
            self._failed_worker = renewal.worker
            log.warning("cannot replace certificates by commands: reloading", extra={"reason": str(error)})
            return False
        await self._files.record(renewal.worker, renewal.new_files_digest)  # step 4
        return True

    async def _send_digest(self, desired: ParsedConfig) -> None:
        """Make the worker report `desired`. A timeout is no failure, because the certificates are in use.

        `WorkerTrust` then keeps both configurations, and either outcome is safe:

        - A slow worker runs the command later. The next update or reload overwrites the record.
        - A worker that never runs it still reports the old configuration. The next `plan` finds that the
          files of that configuration are not the recorded files, and so HAProxy is reloaded.
        """
        with suppress(TimedOutError):
            await self._running.trust.finish_update(desired)
