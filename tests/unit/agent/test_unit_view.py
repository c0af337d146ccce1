"""A command that is run from a shell sees the variables of the systemd unit."""

from gossip.agent.config.systemd_unit import KEY_FILE
from gossip.agent.config.unit_view import adopt_unit_settings
from gossip.settings.locations import SETTINGS_DIR


def test_environment_file_and_key_are_adopted_but_the_shell_takes_priority(tmp_path):
    (tmp_path / "gossip.key").touch()
    (tmp_path / "agent.env").write_text("GOSSIP_NODE=unit\nGOSSIP_PROFILE='wan'\n# comment\nPATH=/opt\n")
    environ = {SETTINGS_DIR: str(tmp_path), "GOSSIP_NODE": "shell"}
    notes = adopt_unit_settings(environ, "agent", {"GOSSIP_PROFILE": "lan", "GOSSIP_LOG_FORMAT": "json"})
    assert notes == [f"the service's settings are in {tmp_path}/agent.env"]
    assert environ == {
        SETTINGS_DIR: str(tmp_path),
        "GOSSIP_NODE": "shell",
        "GOSSIP_PROFILE": "wan",
        "GOSSIP_LOG_FORMAT": "json",
        KEY_FILE: str(tmp_path / "gossip.key"),
        "CREDENTIALS_DIRECTORY": str(tmp_path),
    }


def test_settings_file_without_an_environment_file_adds_no_variables(tmp_path):
    environ = {SETTINGS_DIR: str(tmp_path)}
    assert adopt_unit_settings(environ, "agent") == []
    (tmp_path / "agent.toml").touch()
    notes = adopt_unit_settings(environ, "agent", {"GOSSIP_LOG_FORMAT": "json"})
    assert notes == [f"the service's settings are in {tmp_path}/agent.toml"]
    assert environ == {SETTINGS_DIR: str(tmp_path)}
