"""How the programs find lb.toml and agent.toml, and how a shell command sees the settings of a unit."""

import os
import subprocess
import sys
import tomllib
from pathlib import Path

import pytest

from gossip.agent.config.cross_checks import config_warnings
from gossip.agent.config.sources import load_config
from gossip.agent.config.unit_view import parse_environment_file
from gossip.errors import ConfigError
from lb.settings.loader import conflict_warnings, explained_agent_config, load_lb_config


@pytest.fixture
def directory(tmp_path: Path) -> Path:
    (tmp_path / "agent.toml").write_text('node_name = "agent"\nservices = { web = 80 }\n')
    (tmp_path / "lb.toml").write_text('node_name = "balancer"\n[lb]\nrole = "app"\nmaster_socket = "/m"\n')
    return tmp_path


def test_each_program_reads_its_own_file_in_the_settings_directory(directory: Path) -> None:
    environ = {"GOSSIP_SETTINGS_DIR": str(directory), "GOSSIP_UNIT_MASTER_SOCKET": "/unit"}
    assert load_config({}, (), environ).node_name == "agent"
    embedded = explained_agent_config({}, (), environ).config
    assert (embedded.node_name, "svc.web" in embedded.tags) == ("balancer", False)
    assert load_lb_config({}, None, environ).master_socket == "/m"
    assert config_warnings({}, embedded, environ) == config_warnings({}, embedded, {})
    assert conflict_warnings({}, None, environ) == []
    (directory / "lb.toml").unlink()
    assert load_lb_config({}, None, environ).master_socket == "/unit"


def test_a_file_that_a_variable_names_must_exist(directory: Path) -> None:
    assert load_config({}, (), {"GOSSIP_CONFIG_FILE": f"{directory}/agent.toml"}).node_name == "agent"
    assert load_lb_config({}, None, {"GOSSIP_LB_CONFIG": f"{directory}/lb.toml"}).role == "app"
    with pytest.raises(ConfigError, match="cannot read configuration"):
        load_lb_config({}, None, {"GOSSIP_LB_CONFIG": f"{directory}/missing.toml"})


def test_print_config_shows_what_the_unit_sees_and_is_a_settings_file(directory: Path) -> None:
    (directory / "lb.env").write_text("# comment\nGOSSIP_LB_HEALTH_CHECK=GET /up\nGOSSIP_LB_ROLE=unit\n")
    with (directory / "lb.toml").open("a") as file:
        file.write('[lb.https]\ncertificates = "/c"\n[lb.backend.web]\nmax_unavailable = 1\n')
    environ = os.environ | {"GOSSIP_SETTINGS_DIR": str(directory), "GOSSIP_LB_ROLE": "shell"}
    command = [sys.executable, "-m", "lb", "run", "--print-config"]
    text = subprocess.run(command, env=environ, capture_output=True, text=True, check=True).stdout
    assert tomllib.loads(text)["node_name"] == "balancer"
    (directory / "printed.toml").write_text(text)
    config = load_lb_config({}, directory / "printed.toml", {})
    assert (config.health_check, config.role, config.https.certificates) == ("GET /up", "shell", "/c")
    assert config.plan().max_unavailable_by_backend == {"web": "1"}


def test_environment_file_has_the_syntax_of_systemd() -> None:
    text = '#A=1\n;B=2\n\n C = x y # z \nD="a \\"b\\" \\n"\nE=\'a\nb\'\nF=a\\\nb\nG=\nH=it\'s\nG=last'
    expected = {"C": "x y # z", "D": 'a "b" \\n', "E": "a\nb", "F": "ab", "G": "last", "H": "it's"}
    assert parse_environment_file(text) == expected
