"""Gives the worker renewed certificates without a reload, which would close its WebSockets.

A renewal changes haproxy.cfg, because that file then names a new crt-list. The caller has already swapped
haproxy.cfg, so a restart of HAProxy serves the new certificates.

Two records describe the worker. `WorkerTrust` stores its configuration, and `CertificateFiles` stores the
digest of its certificate files. gossip-lb may crash at any time, so a renewal has these steps:

1. Add the new value to each record, and keep the old value. After a crash, two digests in `CertificateFiles`
   mark an interrupted renewal. Two configurations in `WorkerTrust` only mean that the worker may run either.
2. Replace the certificates. If an earlier renewal was interrupted, replace the unchanged ones too.
3. Make the worker report the new configuration, and store only the new value in each record.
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
"""Takes the running configuration, the desired one, and whether the worker's certificates are known.

After an interrupted renewal, the worker's certificates are unknown, so all of them must be replaced.

Returns the certificates to replace, or None if only a reload can apply the change. `lb.certificates.service`
provides this function, because it owns the certificates.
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
        # After an interrupted renewal, `loaded.digest` is still the digest from before that renewal.
        loaded = await self._files.loaded_with(worker, previous.content)
        if loaded is None:
            return None  # an operator has changed a certificate file since the worker loaded it
        # An interrupted renewal may have replaced any certificate.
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
        await self._begin(renewal)
        try:
            await replace_certificates(self._haproxy.sockets.admin, renewal.replacements)
            await self._commit(renewal)
        except HAProxyError as error:
            self._failed_worker = renewal.worker
            log.warning("cannot replace certificates by commands: reloading", extra={"reason": str(error)})
            return False
        return True

    async def _begin(self, renewal: Renewal) -> None:
        """Store the old value and the new value in each record."""
        # A crash between these writes is harmless, because no certificate has been replaced yet.
        await self._running.trust.begin_renewal(renewal.previous.content, renewal.desired.content)
        await self._files.begin_renewal(renewal.worker, renewal.old_files_digest, renewal.new_files_digest)

    async def _commit(self, renewal: Renewal) -> None:
        """Make the worker report the new configuration, and store only the new value in each record."""
        # `finish_update` sends the new configuration's digest to the worker, and then writes its record.
        # After a timeout, that record keeps both configurations, and either outcome is safe:
        # - A slow worker runs the command later. The next update or reload overwrites the record.
        # - A worker that never runs the command still reports the old configuration. The next `plan` then
        #   finds that the old certificate files are not the recorded files, and so HAProxy is reloaded.
        with suppress(TimedOutError):
            await self._running.trust.finish_update(renewal.desired)
        # The record of the certificates needs no command, because the worker has the new certificates.
        await self._files.record(renewal.worker, renewal.new_files_digest)
