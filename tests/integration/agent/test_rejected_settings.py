"""Settings and arguments that cannot work are rejected with a message that names the mistake."""

import json

import pytest

from gossip.agent.config.settings import AgentConfig
from gossip.agent.config.sources import load_config
from gossip.agent.service import open_agent
from gossip.errors import ConfigError, LocalProtocolError
from tests.integration.agent.harness import running, where
from tests.integration.agent.keys_harness import OLD
from tests.support.isolation import free_block

HOST = f"{free_block()}.1"


@pytest.mark.parametrize(
    ("keys", "message"),
    [({"key": OLD}, "expected a JSON list of keys"), ([1], "expected a JSON list of keys"), (["AAAA"], "")],
)
def test_invalid_keyring_file_is_named(tmp_path, keys, message):
    path = tmp_path / "keys"
    path.write_text(json.dumps(keys))
    with pytest.raises(ConfigError, match=f"cannot use keyring_file {path}: {message}"):
        load_config({"keyring_file": str(path)}, (), {})


@pytest.mark.parametrize("setting", ["encrypt_key", "encrypt_file"])
def test_key_and_keyring_file_exclude_each_other(tmp_path, setting):
    (tmp_path / "key").write_text(OLD)
    (tmp_path / "keys").write_text(json.dumps([OLD]))
    value = OLD if setting == "encrypt_key" else str(tmp_path / "key")
    with pytest.raises(ConfigError, match=f"{setting} and keyring_file are both given"):
        load_config({setting: value, "keyring_file": str(tmp_path / "keys")}, (), {})


async def test_embedded_agent_needs_an_agent_config():
    with pytest.raises(ConfigError, match="expected an AgentConfig, got dict"):
        async with open_agent({"node_name": "a"}):
            pass


async def test_wildcard_address_cannot_be_advertised():
    config = AgentConfig(node_name="a", bind=f"{HOST}:0", rpc_addr=f"{HOST}:0", advertise="0")
    with pytest.raises(ConfigError, match="advertise"):
        async with open_agent(config):
            pass


async def test_join_needs_a_seed_and_an_agent_that_has_not_left():
    async with running("a", HOST) as a:
        with pytest.raises(ConfigError, match="expected at least one address"):
            await a.join([])
        await a.leave()
        with pytest.raises(LocalProtocolError, match="agent a is leaving or has left"):
            await a.join(str(where(a)))
    assert not a.check_member("a")
