"""Reloads the configuration of a running agent.

Changes to tags, event handlers and the log level take effect. Other changes are reported as needing a
restart. A rejected reload changes nothing. Files are read in a thread, so that a hung disk neither stops
gossip nor delays SIGTERM.
"""

from __future__ import annotations

import logging
import os
from base64 import b64encode
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, NamedTuple, Protocol

import msgspec
import trio

from gossip.agent.config.cross_checks import ENVIRONMENT_PREFIX
from gossip.agent.config.settings import AgentConfig
from gossip.agent.config.systemd_unit import key_file_version, refresh_variables
from gossip.errors import GossipError
from gossip.settings.setting import live_settings

if TYPE_CHECKING:
    from gossip.agent.node.driver import Driver
    from gossip.ipc.reload_bodies import ReloadResult

RELOADED = live_settings(AgentConfig)
"""The settings that a reload applies; a change of any other needs a restart."""
READ_TIMEOUT = 3.0
"""Seconds that a status command waits for the settings, whose disk may hang."""
_INTERRUPTED = "the reload ended with an internal error: see the log"

log = logging.getLogger("gossip.agent")

Accept = Callable[[], None]
"""Applies the agent's new settings. If it raises `GossipError`, nothing has changed."""


class LoadedSettings(NamedTuple):
    """The agent's new settings, and how to apply the rest of the program's settings.

    `apply` validates the rest, calls `Accept`, and only then changes anything. It returns the result for the
    rest, or raises `GossipError` to reject the reload. `changed` and `needs_restart` name the rest's settings
    that differ from those in effect: those that a reload applies, and the others.
    """

    config: AgentConfig
    apply: Callable[[Accept], Awaitable[ReloadResult]]
    changed: Sequence[str] = ()
    needs_restart: Sequence[str] = ()


class SettingsOrigin(NamedTuple):
    """How a note names a program's settings: their `files`, and the command that shows an error in them."""

    program: str = "gossip"
    check_command: str = "gossip reload"
    files: Sequence[Path] = ()


Load = Callable[[], AgentConfig | LoadedSettings]
"""Reads the settings again. It may block, and raises `GossipError` to reject the reload."""


class ReloadedAgent(Protocol):
    """The parts of `gossip.agent.agent.Agent` that a reload uses."""

    config: AgentConfig
    driver: Driver

    def apply_settings(self, fresh: AgentConfig) -> None:
        """Apply the `RELOADED` settings. If it raises `GossipError`, nothing has changed."""


@dataclass
class _Request:
    """All requests that the next reload serves."""

    made: trio.Event = field(default_factory=trio.Event)
    finished: trio.Event = field(default_factory=trio.Event)
    result: ReloadResult = field(init=False)


class Reloader:
    """Reloads an agent's configuration on request by calling `load`. Keep `run` running."""

    def __init__(self, agent: ReloadedAgent, load: Load, origin: SettingsOrigin | None = None) -> None:
        self.rejection = ""  # why the last reload was rejected, or "" if it succeeded
        self._agent = agent
        self._load = load
        self._origin = origin or SettingsOrigin()
        self._next = _Request()
        self._thread = trio.CapacityLimiter(1)
        self._key_file_version = key_file_version(os.environ)

    def request(self) -> None:
        """Schedule a reload and return immediately. Requests that arrive before it starts are merged."""
        self._next.made.set()

    async def reload(self) -> ReloadResult:
        """Schedule a reload, and wait for its result. Cancelling the wait does not cancel the reload."""
        request = self._next
        request.made.set()
        await request.finished.wait()
        return request.result

    async def run(self) -> None:
        """Reload on request, until cancelled."""
        while True:
            await self._next.made.wait()
            from gossip.ipc.reload_bodies import ReloadResult  # many agents are never reloaded

            request, self._next = self._next, _Request()
            request.result = ReloadResult(rejected=_INTERRUPTED)
            try:
                request.result = await self._reload()
            except GossipError as error:
                request.result = ReloadResult(rejected=str(error))
                # A traceback would not help with an operator's mistake.
                log.error("cannot reload the configuration", extra={"reason": error})  # noqa: TRY400
            finally:
                self.rejection = request.result.rejected
                request.finished.set()

    async def _reload(self) -> ReloadResult:
        refresh_variables(os.environ, ENVIRONMENT_PREFIX)  # reads from /run, which is in memory
        loaded = await self._read()
        fresh = loaded.config
        applied = self._live_changes(fresh)
        rest = await loaded.apply(partial(self._accept, fresh))
        log.info("configuration reloaded", extra={"changed": ",".join(applied), "log_level": fresh.log_level})
        if needs_restart := await self.restart_keys(fresh):
            log.warning("configuration changed: restart to apply", extra={"keys": ",".join(needs_restart)})
        return rest._replace(
            changed=(*applied, *rest.changed), needs_restart=(*needs_restart, *rest.needs_restart)
        )

    async def unapplied_edit(self) -> str:
        """Return a note if the stored settings differ from those in effect, and "" otherwise.

        Other members receive the note. It therefore has no value and no error text, which may show a secret.
        """
        program, check_command, paths = self._origin
        files = " and ".join(map(str, paths))
        settings = f"the settings in {files}" if files else "the settings"
        try:
            with trio.fail_after(READ_TIMEOUT):
                loaded = await self._read()
                needs_restart = [*await self.restart_keys(loaded.config), *loaded.needs_restart]
        except trio.TooSlowError:
            return ""
        except GossipError:
            return f"{settings} cannot be loaded, so the next start would fail; run '{check_command}'"
        changed = [*self._live_changes(loaded.config), *loaded.changed, *needs_restart]
        if self._agent.config.tags_file:  # the agent itself writes each change of its tags to that file
            changed = [key for key in changed if key != "tags"]
        if not changed:
            return ""
        remedy = f"restart {program}" if needs_restart else f"run '{program} reload'"
        return f"{settings} have changes that are not in effect ({', '.join(changed)}); {remedy}"

    async def _read(self) -> LoadedSettings:
        loaded = await trio.to_thread.run_sync(self._load, abandon_on_cancel=True, limiter=self._thread)
        return loaded if isinstance(loaded, LoadedSettings) else LoadedSettings(loaded, accept_alone)

    def _live_changes(self, fresh: AgentConfig) -> list[str]:
        return [key for key in changed_keys(self._agent.config, fresh) if key in RELOADED]

    def _accept(self, fresh: AgentConfig) -> None:
        self._agent.apply_settings(fresh)
        self.rejection = ""

    async def restart_keys(self, fresh: AgentConfig) -> list[str]:
        """Return the settings in `fresh` that only a restart can apply."""
        known = {*RELOADED, "encrypt_key"} if self._is_in_use(fresh.encrypt_key) else RELOADED
        keys = [key for key in changed_keys(self._agent.config, fresh) if key not in known]
        # `fresh` has systemd's copy of the unit's key file, and that copy may be outdated.
        version = await trio.to_thread.run_sync(
            key_file_version, os.environ, abandon_on_cancel=True, limiter=self._thread
        )
        if version == self._key_file_version:
            return keys
        return [*(key for key in keys if key not in ("encrypt_key", "encrypt_file")), "encrypt_file"]

    def _is_in_use(self, key: str) -> bool:
        """Return whether `key` is the primary key, as it is after ``gossip keys`` updates the file."""
        ring = self._agent.driver.envelope.keyring
        return ring is not None and key == b64encode(ring.keys[0]).decode()


async def accept_alone(accept: Accept) -> ReloadResult:
    """Apply the settings of a program that has only those of the agent."""
    from gossip.ipc.reload_bodies import ReloadResult

    accept()
    return ReloadResult()


def changed_keys(before: msgspec.Struct, after: msgspec.Struct) -> list[str]:
    """Return the settings whose values differ."""
    return [key for key in before.__struct_fields__ if getattr(before, key) != getattr(after, key)]
