"""Connects the agent's reload to the load balancer, so that both accept new settings or neither does."""

import logging
import os
from collections.abc import Callable, Mapping, Sequence
from typing import NamedTuple

import trio
from msgspec.structs import replace

from gossip.agent.agent import Agent
from gossip.agent.config.settings import AgentConfig
from gossip.agent.config.unit_view import with_edited_variables
from gossip.agent.dry_start import listeners_of
from gossip.agent.tasks.reload import Accept, LoadedSettings, SettingsOrigin, changed_keys
from gossip.errors import ConfigError
from gossip.ipc.overview_bodies import as_json_object
from gossip.ipc.reload_bodies import ReloadResult
from gossip.serving.http_message import Request, Response, Routes, as_json
from gossip.serving.log.handlers import LEVELS
from gossip.settings.locations import check_not_removed
from lb.api.commands import wait_until_applied
from lb.daemon.current_site import CurrentSite
from lb.daemon.startup import without_servers
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.sync.applier import ConfigApplier
from lb.settings.loader import Settings
from lb.settings.locations import RELOAD_PATH
from lb.settings.lost_file import record_settings_file
from lb.site.advice import advice_lines
from lb.site.reload import LIVE_SETTINGS, reloaded_settings
from lb.status.lost_passwords import warn_about_lost_passwords

log = logging.getLogger("lb")


LoadSettings = Callable[[Mapping[str, str]], Settings]
"""Takes the environment, and blocks."""


class SettingsSource(NamedTuple):
    """Where the settings of a running load balancer come from."""

    load: LoadSettings
    digest: str = ""  # of all sources at the start; see `lb.daemon.fast_start`
    log_handler: logging.Handler | None = None  # follows `log_level`
    load_for_status: LoadSettings | None = None  # a cheaper `load`; see `lb.site.stored_settings`


class Reloads:
    """Loads and applies the settings from `source`. `settings` are those of the start."""

    def __init__(
        self, settings: Settings, source: SettingsSource, current: CurrentSite, applier: ConfigApplier
    ) -> None:
        self.extra_seeds: Sequence[str] = ()  # the peers of the previous run
        self.origin = SettingsOrigin("gossip-lb", "gossip-lb check", [settings.file] if settings.file else [])
        self._file = settings.file
        self._source = source
        self._current = current
        self._applier = applier

    def with_seeds(self, config: AgentConfig) -> AgentConfig:
        """Return `config` with `extra_seeds` added to `retry_join`.

        If the operator configured no seeds, attempts are unlimited, so that extra seeds never stop the agent.
        """
        attempts = config.retry_max_attempts if config.retry_join else 0
        retry_join = tuple(dict.fromkeys((*config.retry_join, *self.extra_seeds)))
        return replace(config, retry_join=retry_join, retry_max_attempts=attempts)

    def load(self) -> LoadedSettings:
        """Read the settings for the agent's `Reloader`, which each status calls too. This method blocks."""
        fresh = self._read(os.environ, self._source.load_for_status)
        changed = changed_keys(self._current.site.settings, fresh.lb)
        live = [key for key in changed if key in LIVE_SETTINGS]
        needs_restart = [key for key in changed if key not in LIVE_SETTINGS]
        return LoadedSettings(fresh.agent, self._apply, live, needs_restart)

    def _read(self, environ: Mapping[str, str], load: LoadSettings | None = None) -> Settings:
        fresh = (load or self._source.load)(environ)
        check_not_removed(self._file, fresh.file)
        return fresh._replace(agent=self.with_seeds(fresh.agent))

    async def _apply(self, accept: Accept) -> ReloadResult:
        # `load` has left out the warnings, and may have reused an earlier validation.
        fresh = await trio.to_thread.run_sync(self._read, os.environ, abandon_on_cancel=True)
        running = self._applier.running
        result = await self._current.reload(fresh.lb, accept)
        self._file = fresh.file
        target = self._current.site.settings.target
        await trio.to_thread.run_sync(record_settings_file, fresh.file, target, os.environ)
        if self._source.log_handler is not None:
            self._source.log_handler.setLevel(LEVELS[fresh.agent.log_level])
        advice = await trio.to_thread.run_sync(advice_lines, self._current.site)
        warnings = (*fresh.warnings, *result.warnings, *advice)
        for warning in warnings:
            log.warning(warning)
        reloaded = await trio.to_thread.run_sync(without_servers, self._current.site)
        warnings += warn_about_lost_passwords(running, await trio.to_thread.run_sync(parse_config, reloaded))
        return result._replace(warnings=warnings, pending=await wait_until_applied(self._applier))

    def routes(self, agent: Agent) -> Routes:
        """Return the handlers for ``gossip-lb reload``, and for the preview in ``gossip-lb check``."""
        reloader = agent.reloader
        assert reloader is not None, "the agent was started without `load`"

        async def reload(_request: Request) -> Response:
            return as_json(as_json_object(await reloader.reload()))

        async def preview(_request: Request) -> Response:
            running = self._current.site.settings
            try:
                fresh = await trio.to_thread.run_sync(self._read_with_edited_variables)
                keys = changed_keys(reloaded_settings(running, fresh.lb), fresh.lb)
                result = ReloadResult(needs_restart=(*await reloader.restart_keys(fresh.agent), *keys))
            except ConfigError as error:
                result = ReloadResult(rejected=str(error))
            file = str(self._file.resolve()) if self._file else None
            ports = [endpoint.port for endpoint in listeners_of(agent.config).values()]
            return as_json({**as_json_object(result), "agent_ports": ports, "file": file})

        return {("POST", RELOAD_PATH): reload, ("GET", RELOAD_PATH): preview}

    def _read_with_edited_variables(self) -> Settings:
        return self._read(with_edited_variables(os.environ, "lb"))
