"""Builds and runs a `ConfigApplier` for a real HAProxy."""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import msgspec
import trio

from lb.haproxy.config.parsed_config import ParsedConfig, parse_config
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.process.validate import Validator
from lb.haproxy.sync.applier import ApplierSettings, ConfigApplier, DesiredConfig
from lb.haproxy.sync.target import SyncTarget
from lb.settings.config import LbConfig
from lb.site.mode import GeneratedConfig, InPlaceConfig
from tests.support.real_haproxy import HAProxySite
from tests.support.waiting import eventually_async

QUICK = ApplierSettings(min_reload_interval=0.05, reconcile_interval=0.1, retry_delay=300.0)


def desired(content: bytes, reason: str, settled_in: float = 0.0) -> DesiredConfig:
    return DesiredConfig(parse_config(content), reason, settled_in)


async def no_history(_config: ParsedConfig, _reason: str, _is_new: bool) -> int:
    return 0


def mode_of(site: HAProxySite, *, is_user_managed: bool = False) -> GeneratedConfig | InPlaceConfig:
    settings = LbConfig(config_path=str(site.config), master_socket=str(site.sockets.master))
    return InPlaceConfig(settings, b"") if is_user_managed else GeneratedConfig(settings)


def sync_target(
    site: HAProxySite, file: ConfigFile | None = None, review=trio.lowlevel.checkpoint
) -> SyncTarget:
    file = file or ConfigFile(site.config, Validator())
    return SyncTarget(file, site.haproxy, mode_of(site), review=review)


def make_applier(target: SyncTarget, settings: ApplierSettings = QUICK, last_alert=str) -> ConfigApplier:
    return ConfigApplier(target, settings, no_history, last_alert)


def delay_reloads(applier: ConfigApplier) -> None:
    """Make the next reload wait for the whole ``min_reload_interval``."""
    applier._state = msgspec.structs.replace(applier._state, reloaded_at=trio.current_time())


@asynccontextmanager
async def applying(
    site: HAProxySite, config: ApplierSettings = QUICK, validator: Validator | None = None, explain=str
) -> AsyncIterator[ConfigApplier]:
    file = ConfigFile(site.config, validator or Validator(timeout=60))
    file.open()
    applier = make_applier(sync_target(site, file), config, explain)
    try:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(applier.run)
            yield applier
            nursery.cancel_scope.cancel()
    finally:
        file.close()


async def full_rounds(applier: ConfigApplier, count: int = 3) -> None:
    """Wait until the running `applier` has compared everything `count` times."""
    for _ in range(count + 1):  # the first round may have begun earlier
        applier.check_now()
        await applier.wait_for_round()


async def drained(site: HAProxySite) -> list[str]:
    """Return the servers that a command has drained or put into maintenance."""
    return sorted(name.server for name in (await site.haproxy.runtime.table()).not_ready)


async def runs(site: HAProxySite, content: bytes) -> None:
    await eventually_async(lambda: site.config.read_bytes() == content)

    async def is_running() -> bool:
        return await site.haproxy.describe_mismatch(parse_config(content)) == ""

    await eventually_async(is_running)
