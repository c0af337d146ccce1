"""An agent with the variables of the systemd units; tests/e2e/containers runs the units themselves."""

import signal

import pytest

from gossip.agent.config.sources import load_config
from gossip.errors import ConfigError
from gossip.ipc.client import Client
from gossip.ipc.protocol import Command
from tests.integration.agent.keys_harness import NEW, OLD, change
from tests.support import forked
from tests.support.agents import OURS
from tests.support.waiting import eventually

THIRD = "YWJjZGVmZ2hpamtsbW5vcA=="


@pytest.fixture
def unit(tmp_path, monkeypatch):
    """The unit's variables, which are also in this process's environment."""
    (tmp_path / "credentials").mkdir()
    variables = {
        "CREDENTIALS_DIRECTORY": str(tmp_path / "credentials"),
        "GOSSIP_UNIT_KEY_FILE": str(tmp_path / "gossip.key"),
        "GOSSIP_UNIT_KEYRING": str(tmp_path / "keyring.json"),
        "GOSSIP_UNIT_VARIABLES": str(tmp_path / "variables"),
    }
    for name, value in variables.items():
        monkeypatch.setenv(name, value)
    pass_key(tmp_path, "none")
    return variables


def pass_key(folder, key):
    """Write the read-only credential, as systemd does."""
    credential = folder / "credentials/gossip.key"
    credential.unlink(missing_ok=True)
    credential.write_text(key)
    credential.chmod(0o400)


@pytest.fixture
def keys_after_start_with(cluster, tmp_path, unit):
    """A function that restarts the agent with a key file, and returns its keys. None deletes the file."""

    def restart(key):
        cluster.stop()
        file = tmp_path / "gossip.key"
        if key is None:
            file.unlink()
        elif not file.exists() or file.read_text() != key:
            file.write_text(key)
        pass_key(tmp_path, key or "none")
        with Client(cluster.start(OURS, "c1").rpc) as client:
            is_encrypted = client.stats()["serf"]["encrypted"] == "true"
            return set(client.change_key(Command.LIST_KEYS).keys) if is_encrypted else set()

    return restart


def test_key_changes_survive_restarts_until_the_key_file_changes(cluster, tmp_path, keys_after_start_with):
    assert keys_after_start_with(OLD) == {OLD}
    change(cluster.all[-1])
    assert (tmp_path / "keyring.json").stat().st_mode & 0o777 == 0o600
    assert keys_after_start_with(OLD) == {OLD, NEW}
    assert cluster.all[-1].run("keys", "-remove", OLD).returncode == 0  # so the primary key is the new one
    assert keys_after_start_with(THIRD) == {THIRD}
    assert keys_after_start_with(OLD) == {OLD}


def test_a_missing_key_file_keeps_the_keys_and_only_none_turns_encryption_off(cluster, keys_after_start_with):
    assert keys_after_start_with(OLD) == keys_after_start_with(None) == {OLD}
    assert "no key is configured: using the saved keyring" in cluster.all[-1].log.read_text()
    assert keys_after_start_with(OLD) == {OLD}
    change(cluster.all[-1])
    assert keys_after_start_with(None) == keys_after_start_with(OLD) == {OLD, NEW}
    assert keys_after_start_with("none") == keys_after_start_with(None) == set()


def test_a_key_file_that_was_written_before_a_key_change_does_not_undo_it(
    cluster, tmp_path, keys_after_start_with
):
    keys_after_start_with(OLD)
    (tmp_path / "gossip.key").write_text(THIRD)
    change(cluster.all[-1])
    assert keys_after_start_with(THIRD) == {OLD, NEW}


def test_a_change_that_cannot_be_saved_is_rejected(cluster, tmp_path, keys_after_start_with):
    keys_after_start_with(OLD)
    (tmp_path / "keyring.json").unlink()
    (tmp_path / "keyring.json").mkdir()
    done = cluster.all[-1].run("keys", "-install", NEW)
    assert (done.returncode, f"cannot save this change in {tmp_path}/keyring.json" in done.stdout) == (
        1,
        True,
    )
    assert NEW not in cluster.all[-1].run("keys", "-list").stdout


@pytest.mark.parametrize("content", ["", "[]", '{"configured_sha256": "", "keys": ["?"]}'])
def test_a_damaged_keyring_fails_the_start_with_one_line(tmp_path, unit, content):
    (tmp_path / "keyring.json").write_text(content)
    done = forked.run([*OURS, "agent", "-bind=127.0.0.1:0", "-rpc-addr="], 30)
    assert (done.returncode, done.stderr.count("\n")) == (2, 1)
    assert "delete this file" in done.stderr


def test_the_units_key_file_is_only_the_default(tmp_path, unit):
    pass_key(tmp_path, OLD)
    (tmp_path / "other").write_text(NEW)
    for name, key in (("gossip.key", OLD), ("other", NEW)):
        assert load_config({}, [], unit | {"GOSSIP_ENCRYPT_FILE": str(tmp_path / name)}).encrypt_key == key
    assert load_config({}, [], unit).encrypt_key == OLD


def test_a_dangling_key_link_is_an_error_but_a_missing_key_is_not(tmp_path, unit):
    assert load_config({}, [], unit).encrypt_key == ""
    (tmp_path / "gossip.key").symlink_to("nowhere")
    with pytest.raises(ConfigError, match="dangling link"):
        load_config({}, [], unit)


def test_only_a_key_file_that_says_none_allows_public_peers_and_a_missing_one_does_not(tmp_path, unit):
    assert not load_config({}, [], unit).allows_public_peers
    (tmp_path / "gossip.key").write_text("none")
    assert load_config({}, [], unit).allows_public_peers


def test_a_systemd_without_credentials_is_named(unit):
    del unit["CREDENTIALS_DIRECTORY"]
    with pytest.raises(ConfigError, match="needs systemd 247"):
        load_config({}, [], unit)


def test_a_reload_uses_the_variables_of_the_reload_command(cluster, tmp_path, unit, monkeypatch):
    monkeypatch.setenv("GOSSIP_SERVICES", "web=80")
    agent = cluster.start(OURS, "c1")
    edited = unit | {"GOSSIP_TAGS": "zone=b", "GOSSIP_PROFILE": "wan"}
    (tmp_path / "variables").write_text("".join(f"{name}={value}\0" for name, value in edited.items()))
    (tmp_path / "gossip.key").write_text(NEW)
    agent.signal(signal.SIGHUP)
    eventually(lambda: "keys=profile,encrypt_file" in agent.log.read_text(), 20, agent.log.read_text)
    assert agent.members()["c1"].tags == {"zone": "b"}
    assert "sets nothing" not in agent.log.read_text()
