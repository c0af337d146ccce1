"""Knows which configuration the HAProxy worker runs. No other module keeps track of that.

Every configuration that gossip-lb writes contains its own digest, and the worker reports that digest. So this
module looks the digest up among the recent configurations. A file that an operator has edited keeps its
digest line, so the worker must also be *trusted* to run the whole file. `WorkerTrust` decides that.

The last configuration that worked is stored in ``.lb.good``, for a rollback and for the next start.
"""

import logging
from collections.abc import Collection
from enum import Enum, auto
from typing import NamedTuple

import trio
from msgspec import Struct

from lb.haproxy.api.client import HAProxy
from lb.haproxy.api.server_table import ServerTable
from lb.haproxy.config.parsed_config import ParsedConfig, parse_config
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.sync.record_store import WorkerRecordStore
from lb.haproxy.sync.worker_trust import WorkerTrust
from lb.policy.view import ServerName
from lb.state_files.directory import SwapError

log = logging.getLogger("lb.deploy.deployer")  # users may filter their logs by this name

MAX_RECENT = 4
"""Recent versions of haproxy.cfg that are remembered. Another process may have reloaded HAProxy with any."""
SHORT_DIGEST = 12


class MismatchKind(Enum):
    """How a worker differs from a configuration."""

    NO_RESPONSE = auto()
    SLOW_RESPONSE = auto()  # the worker is alive, but too slow for a comparison
    DIGEST = auto()
    UNTRUSTED = auto()
    SERVERS = auto()  # the worker did run the configuration, and its servers have been changed since


class Mismatch(Struct, frozen=True):
    """Why the worker is not known to run a configuration."""

    kind: MismatchKind
    description: str


class WorkerConfig(NamedTuple):
    """The configuration whose digest a worker reports, and whether the worker is trusted to run it."""

    config: ParsedConfig
    is_trusted: bool


class RunningConfig:
    """Identifies the configuration of the worker behind `haproxy`, which reads `file`.

    A worker may run any recent version of haproxy.cfg, or ``.lb.good``.

    Attributes:
        current: the last configuration that a worker was seen to run, or None if none is known yet.
            `save_as_good` sets it, and `restore_current` takes it over from the previous run.
        trust: must be notified of each reload and runtime update.
    """

    def __init__(self, file: ConfigFile, haproxy: HAProxy, store: WorkerRecordStore) -> None:
        self.current: ParsedConfig | None = None
        self.trust = WorkerTrust(file, haproxy, store)
        self._file = file
        self._haproxy = haproxy
        self._store = store
        self._recent: list[ParsedConfig] = []  # most recently used first

    async def parse(self, content: bytes, *known: ParsedConfig) -> ParsedConfig:
        """Return `content` parsed. Parsing is slow, so `known` and recent configurations are reused."""
        for config in (*known, self.current, *self._recent):
            if config is not None and config.content == content:
                return config
        return await trio.to_thread.run_sync(parse_config, content)

    def remember(self, config: ParsedConfig) -> None:
        """Keep `config` among the recent configurations, because a worker runs it or may load it."""
        others = [each for each in self._recent if each.content != config.content]
        self._recent = [config, *others][:MAX_RECENT]

    async def snapshot(self, desired: ParsedConfig, backends: Collection[str] | None = None) -> ServerTable:
        """Query the worker, for a comparison with `desired` or with any recent configuration.

        Only the servers of `backends` need to be current. With None, all servers are read.

        Raises:
            HAProxyError: the worker does not respond.
        """
        runtime = self._haproxy.runtime
        if backends is None:
            await runtime.identity()  # notices a hung worker sooner, because the table has a long timeout
        # The worker has its digest in an HAProxy variable, whose name may differ between configurations.
        variables = {config.digest_variable for config in (desired, *self._recent)}
        return await runtime.table(backends, sorted(variables))

    async def verify(self, config: ParsedConfig, table: ServerTable) -> Mismatch | None:
        """Compare the worker of `table` with `config`. Return the first difference, or None.

        If the worker's start time proves that it has loaded `config`, the worker becomes trusted.
        """
        if config.digest is not None and not _shows(table, config):
            shown = table.digest(config.digest_variable) or "none"
            description = f"it shows digest {shown[:SHORT_DIGEST]} instead of {config.digest[:SHORT_DIGEST]}"
            return Mismatch(MismatchKind.DIGEST, description)
        if self.trust.is_broken(table.worker):
            return Mismatch(MismatchKind.UNTRUSTED, "a change of its servers did not complete")
        if not await self.trust.establish(config.content, table.worker):
            return Mismatch(MismatchKind.UNTRUSTED, "haproxy was reloaded or started by another process")
        difference = await self._haproxy.compare(config, table, await self.retired())
        return Mismatch(MismatchKind.SERVERS, difference) if difference else None

    async def retired(self) -> frozenset[ServerName]:
        """Return the servers that the worker may still have, although its configuration lacks them."""
        return frozenset((await self._store.read()).retired)

    async def track_worker(self, table: ServerTable) -> WorkerConfig | None:
        """Find the configuration whose digest `table` has, keep it among the recent ones, and return it.

        Return None if no recent configuration has that digest, or if only a reload can repair the worker.
        """
        if self.trust.is_broken(table.worker):
            return None
        known = (*self._recent, await self.read_good())
        # An operator's edit has the digest of the file that it began as, so there may be several.
        shown = [config for config in known if config is not None and _shows(table, config)]
        for config in shown:
            if await self.trust.establish(config.content, table.worker):
                self.remember(config)
                return WorkerConfig(config, is_trusted=True)
        if not shown:
            return None
        self.remember(shown[0])
        return WorkerConfig(shown[0], is_trusted=False)

    async def read_good(self) -> ParsedConfig | None:
        """Return the stored configuration that a worker was last seen to run, even by a previous run."""
        content = await trio.to_thread.run_sync(self._file.read_good)
        return await self.parse(content) if content else None

    async def restore_current(self) -> None:
        """At a start, assume that the worker runs the stored configuration, until a comparison says more."""
        good = await self.read_good()
        self.current = self.current or good  # another task may have set it during the read

    async def save_as_good(self, config: ParsedConfig) -> None:
        """Store the configuration that the worker runs, for a rollback and for the next start."""
        self.current = config
        # A haproxy.cfg with a password must not be readable by all users, but HAProxy must still read it.
        # So its permissions can only be narrowed now, when a running HAProxy shows its user.
        await trio.to_thread.run_sync(self._file.passwords.hide_in_target)
        try:
            await trio.to_thread.run_sync(self._file.save_good, config.content)
        except SwapError as error:
            log.warning("cannot save the last known good configuration", extra={"reason": str(error)})


def _shows(table: ServerTable, config: ParsedConfig) -> bool:
    """Return whether the worker of `table` reports the digest of `config`."""
    return config.digest is not None and config.digest == table.digest(config.digest_variable)
