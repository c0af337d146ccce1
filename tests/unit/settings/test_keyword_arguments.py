"""An `AgentConfig` that a program builds means the same as the same settings on the command line."""

import json
from types import MappingProxyType

import pytest
from msgspec.structs import replace

from gossip.agent.config.settings import AgentConfig
from gossip.agent.config.sources import load_config, validate_config
from gossip.errors import ConfigError
from tests.integration.agent.keys_harness import NEW, OLD


@pytest.mark.parametrize(
    ("keywords", "flags"),
    [
        ({}, {}),
        ({"tags": MappingProxyType({"rack": 7})}, {"tags": ("rack=7",)}),
        ({"tags": ["a=1", "b=2"], "role": "web"}, {"tags": ("a=1", "b=2", "role=web")}),
        ({"services": {"web": "8001@5%", "api": 9000}}, {"services": ("web=8001@5%", "api=9000")}),
        ({"retry_join": "a, b:1"}, {"retry_join": ("a", "b:1")}),
        (
            {"retry_interval": "1m", "broadcast_timeout": 2},
            {"retry_interval": "60s", "broadcast_timeout": "2s"},
        ),
        ({"log_level": "warning", "record": "no"}, {"log_level": "WARN"}),
        ({"encrypt_key": "\n"}, {}),
        ({"rpc_addr": "", "advertise": None}, {"rpc_addr": ""}),
    ],
)
def test_keywords_mean_the_same_as_flags(keywords, flags):
    assert validate_config(AgentConfig(**keywords)) == load_config(flags, [], {})
    assert load_config(keywords, [], {}) == load_config(flags, [], {})


def test_loaded_files_are_not_a_conflict_but_another_file_is(tmp_path):
    key, other, tags = tmp_path / "key", tmp_path / "other", tmp_path / "tags.json"
    key.write_text(OLD)
    other.write_text(NEW)
    tags.write_text(json.dumps({"saved": " 'as is' "}))
    loaded = load_config({"encrypt_file": key, "tags_file": tags, "services": "web=80"}, [], {})
    assert (loaded.encrypt_key, loaded.tags) == (OLD, {"saved": " 'as is' ", "svc.web": "80"})
    assert validate_config(loaded) == loaded
    assert validate_config(replace(loaded, encrypt_key="")) == loaded
    with pytest.raises(ConfigError, match="encrypt_key and encrypt_file are both given"):
        validate_config(replace(loaded, encrypt_file=other))
    with pytest.raises(ConfigError, match="tags_file is given, and so are tags"):
        validate_config(AgentConfig(tags_file=tags, tags={"a": "1"}))


def test_unknown_override_is_named():
    with pytest.raises(ConfigError, match=r"unknown key 'retry_joins' \(did you mean retry_join\?\)"):
        load_config({"retry_joins": "a"}, [], {})


@pytest.mark.parametrize(
    ("address", "message"), [("fe80::83%lo", "link-local address"), ("[fd00::1%eth0]:7946", "has a zone")]
)
def test_advertised_address_with_a_zone_is_rejected(address, message):
    with pytest.raises(ConfigError, match=f"--advertise: .*{message}"):
        load_config({"bind": "::", "advertise": address}, [], {})
