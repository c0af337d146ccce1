"""Finds the load balancer's settings file, its haproxy.cfg and its control socket.

Monitoring runs ``gossip-lb status`` often, and that command needs no other setting. This module must
therefore not import `lb.settings.config`, which imports most of the load balancer.
"""

import os
import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Annotated

from msgspec import Struct

from gossip.errors import ConfigError
from gossip.settings.lenient import bare
from gossip.settings.locations import LB_CONFIG, default_file, named_file
from gossip.settings.merge import merge
from gossip.settings.setting import Setting
from gossip.settings.source import environment_source, flag_source, setting_of_key, table_source
from gossip.system.safe_read import parse_toml, read_bounded, read_text

ENVIRONMENT_PREFIX = "GOSSIP_LB_"
TABLE = "lb"
DEFAULT_FILE_NAME = "lb.toml"
SOCKET_NAME = ".lb.control"
RELOAD_PATH = "/v1/reload"
_CONFIG_PATH_LINE = re.compile(r"^[ \t]*(?:lb\.)?(config[_-]path[ \t]*=[^\r\n]*)", re.MULTILINE)


class Location(Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """The setting that tells the load balancers on one machine apart."""

    config_path: Annotated[
        str, Setting("Path of the haproxy.cfg that HAProxy reads.", "--config-path", "FILE")
    ] = "/etc/haproxy/haproxy.cfg"

    @property
    def target(self) -> Path:
        """The path of haproxy.cfg, with symbolic links resolved."""
        return Path(os.path.realpath(self.config_path))

    @property
    def control_socket(self) -> Path:
        """The socket on which the running load balancer accepts commands."""
        return self.target.parent / SOCKET_NAME


def load_location(
    flags: Mapping[str, object], config_file: Path | None, environ: Mapping[str, str]
) -> Location:
    """Read `config_path` from the settings file, the environment and the flags. Ignore all other settings.

    An unusable file is no error here, because the running load balancer must stay reachable.

    Raises:
        ConfigError: `config_path` is invalid.
    """
    sources = []
    if path := find_settings_file(config_file, environ):
        keys = {
            key: value for key, value in _readable_keys(path).items() if setting_of_key(Location, key, value)
        }
        sources.append(table_source(Location, path, keys, TABLE))
    variables = {
        name: value for name, value in environ.items() if bare(name) == f"{ENVIRONMENT_PREFIX}CONFIG_PATH"
    }
    sources += [environment_source(Location, variables, ENVIRONMENT_PREFIX), flag_source(Location, flags)]
    return merge(Location, sources).config


def _readable_keys(path: Path) -> dict[str, object]:
    """Return the table ``[lb]``. Of a file that is not valid TOML, return the line with `config_path`."""
    with suppress(ConfigError):
        return read_settings_file(path)[1]
    with suppress(ConfigError):
        line = _CONFIG_PATH_LINE.search(read_bounded(path, "configuration").decode(errors="replace"))
        return parse_toml(line[1] if line else "", str(path))
    return {}


def read_settings_file(path: Path) -> tuple[dict[str, object], dict[str, object]]:
    """Return the embedded agent's keys in the file at `path`, and the table ``[lb]``.

    Raises:
        ConfigError: the file cannot be read, or is not TOML.
    """
    content = parse_toml(read_text(path, "configuration"), str(path))
    table = content.pop(TABLE, {})
    if not isinstance(table, dict):
        raise ConfigError(f"{path}: {TABLE} must be a table: write [{TABLE}]")
    return content, table


def find_settings_file(config_file: Path | None, environ: Mapping[str, str] = os.environ) -> Path | None:
    """Return the load balancer's settings file, if there is one. `config_file` is the value of the flag."""
    return config_file or named_file(environ, LB_CONFIG) or default_file(environ, DEFAULT_FILE_NAME)
