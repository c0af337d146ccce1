"""Reads the stored settings for the status, which compares them with the settings in effect.

On a site with many backends, validating the load balancer's settings costs more than the rest of a status. So
they are validated again only after an edit. A reload does not rely on this module to notice an edit.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import NamedTuple

from gossip.system.safe_read import read_bounded
from lb.haproxy.files.swap import MAX_CONFIG_BYTES
from lb.settings.config import LbConfig
from lb.settings.loader import Settings, explained_agent_config, load_lb_config
from lb.settings.locations import find_settings_file


class _Validated(NamedTuple):
    """A valid `config`, and the sources that it was made from."""

    config: LbConfig
    environ: Mapping[str, str]
    settings_file: bytes | None
    template: bytes | None


class StoredSettings:
    """The settings that the next start would have. The arguments are those of `load_settings`."""

    def __init__(
        self,
        overrides: Mapping[str, object],
        lb_overrides: Mapping[str, object],
        config_files: Sequence[Path],
        lb_config_file: Path | None,
    ) -> None:
        self._overrides = overrides
        self._lb_overrides = lb_overrides
        self._config_files = config_files
        self._lb_config_file = lb_config_file
        self._last: _Validated | None = None

    def read(self, environ: Mapping[str, str]) -> Settings:
        """Return the settings without their warnings. This method blocks.

        Raises:
            ConfigError: a file cannot be read, or a setting is invalid.
        """
        file = find_settings_file(self._lb_config_file, environ)
        agent = explained_agent_config(self._overrides, self._config_files, environ, file).config
        return Settings(agent, self._lb_config(file, dict(environ)), file)

    def _lb_config(self, file: Path | None, environ: Mapping[str, str]) -> LbConfig:
        last, content = self._last, _content_of(file, "configuration")
        is_same = last is not None and (last.environ, last.settings_file) == (environ, content)
        if last is not None and is_same and last.template == _content_of(last.config.template, "template"):
            return last.config
        config = load_lb_config(self._lb_overrides, file, environ)
        # After an edit during the load, `config` may come from either version of the file.
        if _content_of(file, "configuration") == content:
            self._last = _Validated(config, environ, content, _content_of(config.template, "template"))
        return config


def _content_of(path: Path | str | None, purpose: str) -> bytes | None:
    """Read a file. Its modification time would not reveal two edits within one tick of the clock."""
    return read_bounded(Path(path), purpose, MAX_CONFIG_BYTES) if path else None
