"""`gossip reload` waits for the result, and a rejection stays visible until a reload succeeds."""

import json
import re
import shlex
import subprocess
import sys
from pathlib import Path

import pytest

from gossip.agent.config.cross_checks import config_warnings
from gossip.agent.config.settings import AgentConfig
from tests.support.agents import OURS
from tests.support.http_client import urlopen
from tests.support.paths import ROOT
from tests.support.real_haproxy import HOST, free_port


@pytest.fixture
def settings(tmp_path, monkeypatch):
    path = tmp_path / "etc/agent.toml"
    path.parent.mkdir()
    path.write_text('tags = { zone = "a" }\n')
    monkeypatch.setenv("GOSSIP_SETTINGS_DIR", str(path.parent))
    return path


def test_reload_names_what_took_effect_and_what_needs_a_restart(cluster, settings):
    agent = cluster.start(OURS, "a")
    settings.write_text('tags = { zone = "b" }\nretry_join = "127.0.0.1:1"\n')
    done = agent.run("reload")
    assert done.returncode == 0
    assert done.stdout == "reloaded; changed settings now in effect: tags\nrestart to apply: retry_join\n"
    assert agent.members()["a"].tags == {"zone": "b"}
    result = json.loads(agent.run("reload", "--format=json").stdout)
    assert (result["changed"], result["needs_restart"]) == ([], ["retry_join"])


@pytest.mark.parametrize(
    ("text", "reason"),
    [("tgas = {}", "tgas"), ("tags = {", "agent.toml"), (None, "agent.toml any more")],
    ids=["typo", "invalid TOML", "deleted"],
)
def test_a_rejection_changes_nothing_and_shows_until_a_reload_succeeds(cluster, settings, text, reason):
    page = f"{HOST}:{free_port()}"
    agent = cluster.start(OURS, "a", f"--http={page}")

    def is_shown() -> tuple[bool, bool]:
        with urlopen(f"http://{page}/metrics", timeout=60) as response:
            has_metric = b"\ngossip_reload_rejected 1" in response.read()
        return has_metric, "WARNING: the last reload was rejected" in agent.run("status").stdout

    settings.unlink() if text is None else settings.write_text(text)
    done = agent.run("reload")
    assert (done.returncode, done.stdout, done.stderr.count("\n")) == (2, "", 1)
    assert reason in done.stderr
    assert agent.members()["a"].tags == {"zone": "a"}
    assert is_shown() == (True, True)
    settings.write_text("")
    assert agent.run("reload").returncode == 0
    assert is_shown() == (False, False)


def test_a_settings_file_that_was_added_by_a_reload_must_not_vanish(cluster, settings):
    settings.unlink()
    agent = cluster.start(OURS, "a")
    assert agent.run("reload").returncode == 0
    settings.write_text("")
    assert agent.run("reload").returncode == 0
    settings.unlink()
    assert agent.run("reload").returncode == 2


def test_a_reload_keeps_the_record_of_a_deploy(cluster, settings):
    settings.write_text("services = { web = 1 }\n")
    agent = cluster.start(OURS, "a")
    assert agent.run("drain").returncode == 0
    before = agent.members()["a"].tags
    assert any(tag.startswith("hold.") for tag in before)
    assert agent.run("reload").returncode == 0
    assert agent.members()["a"].tags == before


def test_an_unreadable_settings_directory_is_a_warning(tmp_path):
    (tmp_path / "loop").symlink_to("loop")  # unlike a mode, this stops root too
    (warning,) = config_warnings({}, AgentConfig(), {"GOSSIP_SETTINGS_DIR": str(tmp_path / "loop")})
    assert warning.startswith(f"cannot read the settings in {tmp_path}/loop")


def systemctl_reload(runtime: Path) -> int:
    """Run the ``ExecReload`` lines of the agent's unit, and return the last exit code."""
    unit = (ROOT / "deploy/systemd/gossip-agent.service").read_text()
    unit = unit.replace("%t/%N", str(runtime)).replace("/usr/bin/gossip", f"{sys.executable} -m gossip")
    commands = map(shlex.split, re.findall(r"^ExecReload=(.*)", unit, re.MULTILINE))
    return [subprocess.run(command, cwd=ROOT, check=False).returncode for command in commands][-1]


def test_the_unit_gets_the_result_although_the_rpc_address_needs_a_token(
    cluster, settings, tmp_path, monkeypatch
):
    monkeypatch.setenv("GOSSIP_UNIT_RPC_SOCKET", str(tmp_path / "rpc"))
    settings.write_text('rpc_auth = "secret"\n')
    agent = cluster.start(OURS, "a", reply=lambda _: (tmp_path / "rpc").exists())
    assert "Authentication required" in agent.run("reload").stderr
    assert "Authentication required" in agent.run("info", f"--rpc-addr=unix:{tmp_path}/rpc").stderr
    assert systemctl_reload(tmp_path) == 0
    settings.write_text("rpc_auth = ")
    assert systemctl_reload(tmp_path) == 2
