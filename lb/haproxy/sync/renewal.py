"""Gives the worker renewed certificates without a reload, which would close its WebSockets.

haproxy.cfg is swapped first, so that a restart of HAProxy serves the new certificates. gossip-lb may crash
after any later step, so the steps have this order:

1. Mark the new state as *coming* in two records: the worker's configuration in `RunningConfig`, and its
   certificate files in `CertificateFiles`. A restarted gossip-lb recognizes an interrupted renewal by them.
2. Replace the certificates. If an earlier renewal was interrupted, replace the unchanged ones too.
3. Make the worker report the new configuration's digest, and mark both records as complete.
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
from lb.haproxy.sync.certificate_files import CertificateFiles, Loaded
from lb.haproxy.sync.running_config import RunningConfig
from lb.haproxy.sync.runtime_or_reload import may_be_renewal
from lb.policy.view import WorkerIdentity

log = logging.getLogger("lb")

FindRenewal = Callable[[bytes, bytes, bool], list[Replacement] | None]
"""Takes the running configuration, the desired one, and whether the worker's certificates are known.

Returns the certificates to replace, or None if only a reload can apply the change.
"""


class Renewal(Struct, frozen=True):
    """Replace certificates through the Runtime API, after which the worker runs `desired`."""

    running: ParsedConfig
    desired: ParsedConfig
    replacements: list[Replacement]
    loaded: Loaded  # the worker, and the certificate files that it has before the renewal
    files_digest: str  # of all certificate files that `desired` names


class Renewer:
    """Plans and performs the renewals of the worker behind `haproxy`."""

    def __init__(
        self, haproxy: HAProxy, running: RunningConfig, files: CertificateFiles, find: FindRenewal
    ) -> None:
        self._haproxy = haproxy
        self._running = running
        self._files = files
        self._find = find
        self._failed: WorkerIdentity | None = None  # the worker that needs a reload after a failed renewal

    async def plan(self, desired: ParsedConfig, table: ServerTable) -> Renewal | None:
        """Return the renewal that makes the worker of `table` run `desired`, or None if there is none."""
        shown = await self._running.track_worker(table)
        if shown is None or not shown.is_trusted:
            return None  # only a reload makes the worker's configuration known
        running = shown.config
        if table.worker == self._failed or not may_be_renewal(running, desired):
            return None
        # Read before `_find` compares, so that a later change of the operator's files causes a reload.
        files_digest = await self._files.digest(desired.content)
        loaded = await self._files.loaded_with(table.worker, running.content)
        if files_digest is None or loaded is None:
            return None
        are_certificates_known = not loaded.coming  # an interrupted renewal may have replaced any of them
        found = await trio.to_thread.run_sync(
            self._find, running.content, desired.content, are_certificates_known
        )
        return None if found is None else Renewal(running, desired, found, loaded, files_digest)

    async def perform(self, renewal: Renewal) -> bool:
        """Carry out `renewal`, and return whether that worked. If not, the worker needs a reload."""
        await self._record_start(renewal)
        try:
            await replace_certificates(self._haproxy.sockets.admin, renewal.replacements)
            await self._record_end(renewal)
        except HAProxyError as error:
            self._failed = renewal.loaded.worker
            log.warning("cannot replace certificates by commands: reloading", extra={"reason": str(error)})
            return False
        return True

    async def _record_start(self, renewal: Renewal) -> None:
        await self._running.trust.begin_renewal(renewal.running.content, renewal.desired.content)
        await self._files.record(renewal.loaded.worker, renewal.loaded.digest, coming=renewal.files_digest)

    async def _record_end(self, renewal: Renewal) -> None:
        # A busy worker runs the command late. The configuration then stays *coming*, which is trusted too.
        with suppress(TimedOutError):
            await self._running.trust.finish_update(renewal.desired)
        await self._files.record(renewal.loaded.worker, renewal.files_digest)
