"""Finds out which configuration the HAProxy worker runs.

Every configuration that gossip-lb writes contains its own digest, and the worker reports that digest. An
update without a reload ends with a command that sets the worker's new digest. A user-managed haproxy.cfg has
no digest until gossip-lb first changes it.

An operator can edit the file and leave its digest line, so a matching digest is not proof. The worker must
also be *trusted*: gossip-lb has given it exactly that file, or the worker started after the file was
written. `WorkerTrust.establish` checks that, and records a worker that has just been found trustworthy.

The *recent* configurations are the last few that gossip-lb has used, newest first. A restart of gossip-lb
forgets them, so the last known good file is searched too. On a full disk, no file has the worker's
configuration. Server changes must still reach the worker, so they start from what this run remembers.

A worker is *broken* if an update without a reload has failed halfway. Only a reload repairs it.

Before a change of the configuration, `RunningConfig` is used in this order:

1. `read_table` queries the worker's identity, digest and servers.
2. `verify` compares that table with the desired configuration.
3. If they differ, `track_config` finds the configuration from which an update without a reload would start.
"""

from collections.abc import Collection
from enum import Enum, auto
from typing import NamedTuple

from msgspec import Struct

from lb.haproxy.api.client import HAProxy
from lb.haproxy.api.server_table import ServerTable
from lb.haproxy.config.parsed_config import ParsedConfig
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.sync.known_configs import KnownConfigs
from lb.haproxy.sync.record_store import WorkerRecordStore
from lb.haproxy.sync.worker_trust import WorkerTrust
from lb.policy.view import ServerName, WorkerIdentity

SHORT_DIGEST = 12
"""Characters of a digest that a message shows."""


class MismatchKind(Enum):
    """How a worker differs from a configuration."""

    # `verify` reports these kinds.
    DIGEST = auto()  # the worker reports another digest
    BROKEN = auto()  # an update without a reload has failed halfway
    UNTRUSTED = auto()  # the digest matches, but another process may have loaded an edited copy
    SERVERS = auto()  # the worker did run the configuration, and its servers have been changed since
    # The caller reports this kind if the worker matches otherwise.
    KEPT_SERVERS = auto()  # it has removed servers that only a reload can delete, and that must not stay
    # The caller reports these kinds if `read_table` fails.
    NO_RESPONSE = auto()  # the worker is absent or hung
    SLOW_RESPONSE = auto()  # the worker is alive, but too slow for a comparison


class Mismatch(Struct, frozen=True):
    """Why the worker is not known to run a configuration."""

    kind: MismatchKind
    description: str


class WorkerConfig(NamedTuple):
    """The configuration of a worker, and whether the worker is trusted to run it.

    An untrusted worker needs a reload. Until then, `config` is good enough to update that worker's servers.
    """

    config: ParsedConfig
    is_trusted: bool


class RunningConfig:
    """Identifies the configuration of the worker behind `haproxy`, which reads `file`.

    Attributes:
        known: the configurations that the worker may run.
        trust: must be notified of each reload and runtime update.
    """

    def __init__(self, file: ConfigFile, haproxy: HAProxy, store: WorkerRecordStore) -> None:
        self.known = KnownConfigs(file)
        self.trust = WorkerTrust(file, haproxy, store)
        self._haproxy = haproxy
        self._store = store
        self._estimates: dict[WorkerIdentity, ParsedConfig] = {}  # of the last untrusted worker only

    async def read_table(self, desired: ParsedConfig, backends: Collection[str] | None = None) -> ServerTable:
        """Query the worker, for a comparison with `desired` or with any recent configuration.

        With None for `backends`, all servers are read. Otherwise, the servers of the other backends may come
        from an earlier read, which saves time on a large site.

        Raises:
            HAProxyError: the worker does not respond.
        """
        runtime = self._haproxy.runtime
        if backends is None:
            # A read of all servers has a long timeout. This short query fails sooner if the worker is hung.
            await runtime.identity()
        # The variable with the digest has different names in generated and user-managed files.
        variables = {config.digest_variable for config in (desired, *self.known.recent)}
        return await runtime.table(backends, sorted(variables))

    async def verify(self, config: ParsedConfig, table: ServerTable) -> Mismatch | None:
        """Compare the worker of `table` with `config`. Return the first difference, or None.

        If the worker's start time proves that it has loaded `config`, the worker becomes trusted.
        """
        # A file that gossip-lb has never written to has no digest to compare, so trust alone decides.
        if config.digest is not None and not _has_digest_of(table, config):
            reported = table.digest(config.digest_variable) or "none"
            description = (
                f"it shows digest {reported[:SHORT_DIGEST]} instead of {config.digest[:SHORT_DIGEST]}"
            )
            return Mismatch(MismatchKind.DIGEST, description)
        if self.trust.is_broken(table.worker):
            return Mismatch(MismatchKind.BROKEN, "a change of its servers did not complete")
        if not await self.trust.establish(config.content, table.worker):
            return Mismatch(MismatchKind.UNTRUSTED, "haproxy was reloaded or started by another process")
        difference = await self._haproxy.compare(config, table, await self.retired_servers())
        return Mismatch(MismatchKind.SERVERS, difference) if difference else None

    async def retired_servers(self) -> frozenset[ServerName]:
        """Return the removed servers that have not been deleted from the worker yet."""
        return frozenset((await self._store.read()).retired)

    async def track_config(self, table: ServerTable) -> WorkerConfig | None:
        """Find the configuration that the worker of `table` runs, and make it the most recent configuration.

        Only a few recent configurations are kept, and the running one must stay among them.

        As in `verify`, the worker may become trusted. Return None if the worker is broken, or if nothing
        is known about its configuration. A file that gossip-lb has never written to has no digest, so its
        first change needs a reload.
        """
        if self.trust.is_broken(table.worker):
            return None
        # A file and its edited copy have the same digest.
        matches = [config for config in await self._candidates() if _has_digest_of(table, config)]
        for config in matches:
            if await self.trust.establish(config.content, table.worker):
                self.known.remember(config)
                return WorkerConfig(config, is_trusted=True)
        estimate = await self._estimate(table, matches)
        return None if estimate is None else WorkerConfig(estimate, is_trusted=False)

    def note_update(self, worker: WorkerIdentity, reached: WorkerConfig) -> None:
        """Remember the configuration to which Runtime API commands have brought `worker`."""
        if reached.is_trusted:
            self.known.remember(reached.config)
        else:
            self._estimates = {worker: reached.config}

    async def _estimate(self, table: ServerTable, matches: list[ParsedConfig]) -> ParsedConfig | None:
        """Return the configuration that is most like that of the untrusted worker of `table`, or None."""
        worker = table.worker
        if matches:  # the worker may run an edited copy of any match
            self.known.remember(matches[0])
            return self._estimates.get(worker, matches[0])
        if worker in self._estimates:
            return self._estimates[worker]
        # The previous run has changed the servers of this worker, but could not save the result.
        if worker == (await self._store.read()).worker:
            return await self.known.read_good_file()
        # It could not even record the worker. Commands change only servers, so the loaded file is close.
        for config in await self._candidates():
            if config.digest is not None and config.digest == table.loaded_digest(config.digest_variable):
                return config
        return None

    async def _candidates(self) -> list[ParsedConfig]:
        saved = await self.known.read_good_file()  # after a restart, no recent configuration is known
        return [config for config in (*self.known.recent, saved) if config is not None]


def _has_digest_of(table: ServerTable, config: ParsedConfig) -> bool:
    """Return whether the worker of `table` reports the digest of `config`."""
    return config.digest is not None and config.digest == table.digest(config.digest_variable)
