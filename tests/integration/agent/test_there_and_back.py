"""A change of a running agent takes effect at once, and so does the change back."""

import json

import pytest

from gossip.agent.config.settings import AgentConfig
from gossip.settings.setting import live_settings
from tests.integration.agent.keys_harness import NEW, OLD
from tests.support.agents import OURS, Agent
from tests.support.waiting import eventually


def run(agent: Agent, *words: str) -> str:
    done = agent.run(*words)
    assert done.returncode == 0, done.stdout + done.stderr
    return done.stdout


def has_tag(agent: Agent) -> bool:
    return "colour" in agent.members()[agent.name].tags


def has_service(agent: Agent) -> bool:
    return "svc.web" in agent.members()[agent.name].tags


def runs_handler(agent: Agent) -> bool:
    return "handled" in run(agent, "query", "-timeout=300ms", "question")


def logs_script_output(agent: Agent) -> bool:
    start = len(agent.log.read_text())
    run(agent, "query", "-timeout=300ms", "noise")
    return "event script output" in agent.log.read_text()[start:]


LIVE_SETTINGS = {
    "tags": ("{ colour = 'red' }", has_tag),
    "services": ("{ web = '8000' }", has_service),
    "event_handlers": ("['query:question=echo handled']", runs_handler),
    "log_level": ("'debug'", logs_script_output),
}
"""A value in TOML, and how to see its effect."""


def test_every_live_setting_has_a_row():
    assert set(LIVE_SETTINGS) == set(live_settings(AgentConfig))


@pytest.mark.parametrize("name", LIVE_SETTINGS)
def test_live_setting_begins_and_ends_with_one_reload(cluster, tmp_path, name):
    value, has_effect = LIVE_SETTINGS[name]
    file = tmp_path / "agent.toml"
    file.write_text("")
    agent = cluster.start(OURS, "a", f"-config-file={file}", "-event-handler=query:noise=echo noise")
    for is_set in (True, False, True):
        file.write_text(f"{name} = {value}" if is_set else "")
        run(agent, "reload")
        eventually(lambda is_set=is_set: has_effect(agent) is is_set, what=f"{name} is set: {is_set}")


@pytest.mark.parametrize(
    ("flag", "content"),
    [("-encrypt-file", OLD), ("-keyring-file", json.dumps([OLD]))],
    ids=["key file", "keyring file"],
)
@pytest.mark.parametrize("removes_old_key", [False, True])
def test_key_file_follows_a_rotation_and_its_reversal(cluster, tmp_path, flag, content, removes_old_key):
    file = tmp_path / "key"
    file.write_text(content)
    agent = cluster.start(OURS, "a", f"{flag}={file}")
    for before, after in ((OLD, NEW), (NEW, OLD)):
        run(agent, "keys", f"-install={after}")
        run(agent, "keys", f"-use={after}")
        if removes_old_key:
            run(agent, "keys", f"-remove={before}")
        assert file.read_text().lstrip('[" \n').startswith(after)
    assert "restart" not in agent.run("status").stdout


def test_rejected_reload_is_reported_until_a_reload_succeeds(cluster, tmp_path):
    file = tmp_path / "agent.toml"
    file.write_text("")
    agent = cluster.start(OURS, "a", f"-config-file={file}")
    for is_broken in (True, False, True, False):
        file.write_text("nonsense = 1" if is_broken else "")
        assert bool(agent.run("reload").returncode) is is_broken
        assert ("nonsense" in run(agent, "info")) is is_broken
