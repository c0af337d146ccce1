"""The configurations that an HAProxy worker may run: the recent configurations, and the last good one."""

import logging

import trio

from lb.haproxy.config.parsed_config import ParsedConfig, parse_config
from lb.haproxy.files.config_file import ConfigFile
from lb.state_files.directory import SwapError

log = logging.getLogger("lb")

MAX_RECENT = 4
"""Recent versions of haproxy.cfg that are remembered. Another process may have reloaded HAProxy with any."""


class KnownConfigs:
    """Keeps the parsed versions of the haproxy.cfg at `file`.

    Attributes:
        recent: the configurations that a worker runs or may load, with the most recently used first.
        good: the last configuration that has worked, or None. The file ``.lb.good`` keeps it through a
            restart. If that file cannot be written, `good` is newer than the file.
    """

    def __init__(self, file: ConfigFile) -> None:
        self.recent: list[ParsedConfig] = []
        self.good: ParsedConfig | None = None
        self._file = file

    async def parse(self, content: bytes, *candidates: ParsedConfig) -> ParsedConfig:
        """Return `content` parsed. Parsing is slow, so `candidates` and known configurations are reused."""
        for config in (*candidates, self.good, *self.recent):
            if config is not None and config.content == content:
                return config
        return await trio.to_thread.run_sync(parse_config, content)

    def remember(self, config: ParsedConfig) -> None:
        """Make `config` the most recent configuration."""
        others = [each for each in self.recent if each.content != config.content]
        self.recent = [config, *others][:MAX_RECENT]

    async def read_good_file(self) -> ParsedConfig | None:
        """Return the configuration in ``.lb.good``, or None if that file is missing or unreadable."""
        content = await trio.to_thread.run_sync(self._file.read_good)
        return await self.parse(content) if content else None

    async def load_saved_good(self) -> None:
        """Take over the good configuration of the previous run."""
        good = await self.read_good_file()
        self.good = self.good or good  # another task may have set it during the read

    async def save_as_good(self, config: ParsedConfig) -> None:
        """Record that the worker runs `config` successfully."""
        self.good = config
        try:
            await trio.to_thread.run_sync(self._file.save_good, config.content)
        except SwapError as error:
            log.warning("cannot save the last known good configuration", extra={"reason": str(error)})
