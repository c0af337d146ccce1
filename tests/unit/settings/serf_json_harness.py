"""The flags of Serf's agent, and helpers that load configuration files in Serf's format."""

import json

import pytest

from gossip.agent.config.sources import load_config
from gossip.errors import ConfigError

SERF_FLAGS = [
    "bind",
    "advertise",
    "iface",
    "config-file",
    "config-dir",
    "discover",
    "encrypt",
    "keyring-file",
    "event-handler",
    "join",
    "replay",
    "log-level",
    "node",
    "profile",
    "protocol",
    "rejoin",
    "retry-join",
    "retry-interval",
    "retry-max",
    "role",
    "rpc-addr",
    "snapshot",
    "tag",
    "tags-file",
    "syslog",
    "broadcast-timeout",
    "disable-compression",
    "mdns-iface",
    "mdns-disable-ipv4",
    "mdns-disable-ipv6",
]
"""docs/protocol 8.1, with those of Serf's development branch."""


def write(path, content):
    path.write_text(content if isinstance(content, str) else json.dumps(content))
    return path


def load(tmp_path, *contents, **flags):
    files = [write(tmp_path / f"{number}.json", content) for number, content in enumerate(contents)]
    return load_config({"node_name": "a"} | flags, files, {})


def error_of(tmp_path, *contents, **flags):
    with pytest.raises(ConfigError) as caught:
        load(tmp_path, *contents, **flags)
    assert "\n" not in str(caught.value)
    return str(caught.value)
