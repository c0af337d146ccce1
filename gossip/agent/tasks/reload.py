"""Reloads the configuration of a running agent.

Changes to tags, event handlers and the log level take effect. Other changes are logged as needing a restart.
Files are read in a thread, so that a hung disk neither stops gossip nor delays SIGTERM.
"""

import logging
import os
from base64 import b64encode
from collections.abc import Callable, Container
from typing import TYPE_CHECKING

import msgspec
import trio

from gossip.agent.config.cross_checks import ENVIRONMENT_PREFIX
from gossip.agent.config.settings import AgentConfig
from gossip.agent.config.systemd_unit import key_file_version, refresh_variables
from gossip.drain.protocol import out_name
from gossip.drain.releases import deploy_tags
from gossip.errors import ConfigError, LocalProtocolError
from gossip.settings.setting import live_settings

if TYPE_CHECKING:
    from gossip.agent.agent import Agent

RELOADED = live_settings(AgentConfig)
"""The settings that a reload applies; a change of any other needs a restart."""

log = logging.getLogger("gossip.agent")


class Reloader:
    """Reloads an agent's configuration on request by calling `load`.

    If `load` is None, requests are ignored.
    """

    def __init__(self, agent: "Agent", load: Callable[[], AgentConfig] | None) -> None:
        self._agent = agent
        self._load = load
        self._requested = trio.Event()
        self._thread = trio.CapacityLimiter(1)
        self._key_file_version = key_file_version(os.environ)

    def request(self) -> None:
        """Schedule a reload and return immediately. Requests that arrive before it starts are merged."""
        self._requested.set()

    async def run(self) -> None:
        """Reload on request, until cancelled."""
        while True:
            await self._requested.wait()
            self._requested = trio.Event()
            if self._load is not None:
                await self._reload(self._load)

    async def _reload(self, load: Callable[[], AgentConfig]) -> None:
        agent = self._agent
        try:
            refresh_variables(os.environ, ENVIRONMENT_PREFIX)  # reads from /run, which is in memory
            reloaded = await trio.to_thread.run_sync(load, abandon_on_cancel=True, limiter=self._thread)
            changed = changed_keys(agent.config, reloaded)
            agent.use_handlers(reloaded.event_handlers)
            present = agent.driver.node.tags
            tags = {_current_name(name, present): value for name, value in reloaded.tags.items()}
            tags |= deploy_tags(present)
            own = agent.own_tags
            if tags != own:  # the tags may also have been changed over RPC
                found = {name: tag for name, tag in present.items() if name not in own}
                agent.set_tags(found | tags)
        except (ConfigError, LocalProtocolError) as error:
            # A traceback would not help with an operator's mistake.
            log.error("cannot reload the configuration", extra={"reason": error})  # noqa: TRY400
            return
        agent.ring.set_level(reloaded.log_level)
        agent.config = msgspec.structs.replace(
            agent.config, **{key: getattr(reloaded, key) for key in RELOADED}
        )
        applied = [key for key in changed if key in RELOADED]
        log.info(
            "configuration reloaded", extra={"changed": ",".join(applied), "log_level": reloaded.log_level}
        )
        known = {*RELOADED, "encrypt_key"} if self._is_in_use(reloaded.encrypt_key) else RELOADED
        needs_restart = [key for key in changed if key not in known]
        # systemd copies the unit's key file only at startup, so `reloaded` does not show a new key.
        version = await trio.to_thread.run_sync(
            key_file_version, os.environ, abandon_on_cancel=True, limiter=self._thread
        )
        if version != self._key_file_version and "encrypt_file" not in needs_restart:
            needs_restart.append("encrypt_file")
        if needs_restart:
            log.warning("configuration changed: restart to apply", extra={"keys": ",".join(needs_restart)})

    def _is_in_use(self, key: str) -> bool:
        """Return whether `key` is the primary key, as it is after ``gossip keys`` updates the file."""
        ring = self._agent.driver.envelope.keyring
        return ring is not None and key == b64encode(ring.keys[0]).decode()


def _current_name(tag: str, present: Container[str]) -> str:
    """Return the name under which to advertise `tag`, so that a drained service stays drained."""
    return out_name(tag) if out_name(tag) in present else tag


def changed_keys(before: AgentConfig, after: AgentConfig) -> list[str]:
    """Return the keys whose values differ."""
    return [key for key in AgentConfig.__struct_fields__ if getattr(before, key) != getattr(after, key)]
