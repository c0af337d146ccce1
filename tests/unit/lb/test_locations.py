"""A command finds the control socket where the load balancer opens it, without loading the load balancer."""

import subprocess
import sys
from itertools import product

import pytest

from lb.cli import run
from lb.settings.loader import load_lb_config
from lb.settings.locations import load_location


@pytest.mark.parametrize(
    ("flag", "variable", "key"), list(product((None, "/a/f"), ("", '"/b/f"'), ("", "/c/f")))
)
def test_a_command_and_the_load_balancer_agree_on_the_socket(tmp_path, flag, variable, key):
    file = tmp_path / "lb.toml"
    file.write_text(f'node_name = "lb"\n[lb]\nlisten = [":80"]\nconfig_path = "{key}"\n')
    environ = {"GOSSIP_LB_CONFIG": str(file), "GOSSIP_LB_CONFIG_PATH": variable, "GOSSIP_LB_ROLE": "web"}
    settings = {"config_path": flag}, None, environ
    assert load_location(*settings).control_socket == load_lb_config(*settings).control_socket


@pytest.mark.parametrize("command", ["status", "freeze"])
def test_a_misspelt_setting_is_reported_instead_of_a_missing_socket(tmp_path, capsys, command):
    file = tmp_path / "lb.toml"
    file.write_text('[lb]\nconfig_pat = "/a/f"\n')
    assert run([command, f"--lb-config={file}", f"--config-path={tmp_path}/haproxy.cfg"]) == 2
    assert "did you mean config_path" in capsys.readouterr().err


def test_the_status_command_imports_neither_the_daemon_nor_its_libraries():
    code = "import sys, lb.cli.program, lb.cli.api_client, lb.cli.format_status; print(*sys.modules)"
    modules = subprocess.check_output([sys.executable, "-c", code], text=True).split()
    assert {"trio", "jinja2", "lb.settings.config"}.isdisjoint(modules)
