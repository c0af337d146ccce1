"""Finds out which configuration the HAProxy worker runs.

Every configuration that gossip-lb writes contains its own digest, and the worker reports that digest. An
update without a reload ends with a command that sets the worker's new digest.

This module looks the digest up among the recent configurations. A file that an operator has edited keeps
its digest line, so the worker must also be *trusted* to run the whole file.

`WorkerTrust` trusts a worker if gossip-lb has given it that file, or if the worker has started after the file
was written. A worker is *broken* if a runtime update has failed halfway. Only a reload repairs it.

A change of the configuration uses `RunningConfig` in this order:

1. `read_table` queries the worker, and `verify` compares the result with the desired configuration.
2. If they differ, `track_worker` finds the configuration from which an update without a reload would start.
3. After the swap of haproxy.cfg, `remember` adds the new content to the recent configurations, in memory.
4. Once the worker runs that content, `save_as_good` keeps it for a rollback and for the next start.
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

    NO_RESPONSE = auto()  # the caller reports this kind or the next if `read_table` fails
    SLOW_RESPONSE = auto()  # the worker is alive, but too slow for a comparison
    DIGEST = auto()  # the worker reports another digest
    UNTRUSTED = auto()  # the digest matches, but the worker is broken or may run an edited copy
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
        good: the last configuration that has worked, or None. ``.lb.good`` keeps it through a restart.
        trust: must be notified of each reload and runtime update.
    """

    def __init__(self, file: ConfigFile, haproxy: HAProxy, store: WorkerRecordStore) -> None:
        self.good: ParsedConfig | None = None
        self.trust = WorkerTrust(file, haproxy, store)
        self._file = file
        self._haproxy = haproxy
        self._store = store
        self._recent: list[ParsedConfig] = []  # most recently used first

    async def parse(self, content: bytes, *known: ParsedConfig) -> ParsedConfig:
        """Return `content` parsed. Parsing is slow, so `known` and recent configurations are reused."""
        for config in (*known, self.good, *self._recent):
            if config is not None and config.content == content:
                return config
        return await trio.to_thread.run_sync(parse_config, content)

    def remember(self, config: ParsedConfig) -> None:
        """Keep `config` among the recent configurations, because a worker runs it or may load it."""
        others = [each for each in self._recent if each.content != config.content]
        self._recent = [config, *others][:MAX_RECENT]

    async def read_table(self, desired: ParsedConfig, backends: Collection[str] | None = None) -> ServerTable:
        """Query the worker, for a comparison with `desired` or with any recent configuration.

        Only the servers of `backends` need to be current. With None, all servers are read.

        Raises:
            HAProxyError: the worker does not respond.
        """
        runtime = self._haproxy.runtime
        if backends is None:
            await runtime.identity()  # notices a hung worker sooner, because the table has a long timeout
        # A generated file has its digest in LB_DIGEST. An operator's own file uses another variable.
        variables = {config.digest_variable for config in (desired, *self._recent)}
        return await runtime.table(backends, sorted(variables))

    async def verify(self, config: ParsedConfig, table: ServerTable) -> Mismatch | None:
        """Compare the worker of `table` with `config`. Return the first difference, or None.

        If the worker's start time proves that it has loaded `config`, the worker becomes trusted.
        """
        # A file that gossip-lb has never written to has no digest to compare.
        if config.digest is not None and not _has_digest_of(table, config):
            reported = table.digest(config.digest_variable) or "none"
            description = (
                f"it shows digest {reported[:SHORT_DIGEST]} instead of {config.digest[:SHORT_DIGEST]}"
            )
            return Mismatch(MismatchKind.DIGEST, description)
        if self.trust.is_broken(table.worker):
            return Mismatch(MismatchKind.UNTRUSTED, "a change of its servers did not complete")
        if not await self.trust.establish(config.content, table.worker):
            return Mismatch(MismatchKind.UNTRUSTED, "haproxy was reloaded or started by another process")
        difference = await self._haproxy.compare(config, table, await self.retired_servers())
        return Mismatch(MismatchKind.SERVERS, difference) if difference else None

    async def retired_servers(self) -> frozenset[ServerName]:
        """Return the servers that the worker may still have, although its configuration lacks them."""
        return frozenset((await self._store.read()).retired)

    async def track_worker(self, table: ServerTable) -> WorkerConfig | None:
        """Find the configuration whose digest `table` has, keep it among the recent ones, and return it.

        As in `verify`, the worker may become trusted. An untrusted worker may run an edited copy of the
        result. Return None if no configuration has that digest, or if the worker is broken.
        """
        if self.trust.is_broken(table.worker):
            return None
        matches = await self._find_by_digest(table)
        for config in matches:
            if await self.trust.establish(config.content, table.worker):
                self.remember(config)
                return WorkerConfig(config, is_trusted=True)
        if not matches:
            return None
        self.remember(matches[0])
        return WorkerConfig(matches[0], is_trusted=False)

    async def _find_by_digest(self, table: ServerTable) -> list[ParsedConfig]:
        """Return all configurations with the worker's digest. An edited copy shares its original's digest."""
        known = (*self._recent, await self.read_good())  # after a restart, only that file is left
        return [config for config in known if config is not None and _has_digest_of(table, config)]

    async def read_good(self) -> ParsedConfig | None:
        """Return the configuration in ``.lb.good``, or None if that file is missing or unreadable."""
        content = await trio.to_thread.run_sync(self._file.read_good)
        return await self.parse(content) if content else None

    async def load_saved_good(self) -> None:
        """Take over the good configuration of the previous run."""
        good = await self.read_good()
        self.good = self.good or good  # another task may have set it during the read

    async def save_as_good(self, config: ParsedConfig) -> None:
        """Record that the worker runs `config` successfully."""
        self.good = config
        try:
            await trio.to_thread.run_sync(self._file.save_good, config.content)
        except SwapError as error:
            log.warning("cannot save the last known good configuration", extra={"reason": str(error)})


def _has_digest_of(table: ServerTable, config: ParsedConfig) -> bool:
    """Return whether the worker of `table` reports the digest of `config`."""
    return config.digest is not None and config.digest == table.digest(config.digest_variable)
