"""``gossip weight`` against a running agent."""

import os
import re
import shlex
import subprocess

import pytest

from gossip.cli.commands.weight import OVERRIDE_PREFIX
from tests.support.agents import OURS, agents
from tests.support.waiting import TIMEOUT


@pytest.fixture(scope="module")
def host(tmp_path_factory):
    """An agent with two instances of web, one of them a canary, and a drained service api."""
    tags = ("svc.web=8001 :8003", "weight.web=8003@5%", "out.api=9000")
    with agents(tmp_path_factory.mktemp("weight")) as cluster:
        yield cluster.start(OURS, "host", *(f"--tag={tag}" for tag in tags))


def shown(agent, *arguments):
    """Run the command, and return the lines after the table's header with single spaces."""
    done = agent.run("weight", *arguments)
    assert done.returncode == 0, done.stderr
    return [" ".join(line.split()) for line in done.stdout.splitlines()[1:]]


def test_a_reset_restores_the_configured_weights(host):
    tags = host.members()["host"].tags
    configured = ["web 8001 100 default", "web 8003 5% configuration"]
    assert shown(host) == ["api 9000 100 default", *configured]

    *rows, duration = shown(host, "web", "20%")
    assert rows == ["web 8001 10% gossip weight", "web 8003 10% gossip weight"]
    assert "lasts until 'gossip weight web reset'" in duration
    assert shown(host, "web=8003", "0")[:2] == ["web 8001 20% gossip weight", "web 8003 0 gossip weight"]
    assert shown(host, "web=8003", "reset") == rows
    assert shown(host, "web", "reset") == configured
    assert host.members()["host"].tags == tags


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (("wbe", "5%"), "it has api, web"),
        (("web=8002", "5%"), "it has 8001, 8003"),
        (("web=", "5%"), "it has 8001, 8003"),
        (("web", "257"), "is not a weight"),
        (("web", ""), "is not a weight"),
    ],
)
def test_invalid_arguments_exit_with_2_and_change_nothing(host, arguments, error):
    tags = host.members()["host"].tags
    done = host.run("weight", *arguments)
    assert (done.returncode, done.stdout, done.stderr.count("\n")) == (2, "", 1)
    assert error in done.stderr
    assert host.members()["host"].tags == tags


def test_a_server_with_role_and_port_tags_is_named_by_its_backend(tmp_path):
    with agents(tmp_path) as cluster:
        agent = cluster.start(OURS, "host", "--tag=role=backend", "--tag=port=80")
        assert shown(agent) == ["- 80 100 default"]
        assert "Check that its backend is named shop" in agent.run("weight", "shop", "5%").stderr
        assert shown(agent) == ["shop 80 5% gossip weight"]


def test_a_change_outlasts_a_reload_and_a_restart_until_it_is_reset(tmp_path):
    stopped_canary = ["web 80 0 gossip weight"]
    with agents(tmp_path) as cluster:

        def restarted(agent):
            agent.process.kill()
            agent.wait(TIMEOUT)
            return cluster.start(OURS, "canary", "--service=web=80", host=agent.host)

        agent = cluster.start(OURS, "canary", "--service=web=80")
        shown(agent, "web", "0")
        assert agent.run("reload").returncode == 0
        assert shown(agent) == stopped_canary
        agent = restarted(agent)
        assert shown(agent) == stopped_canary
        shown(agent, "web", "reset")
        assert shown(restarted(agent)) == ["web 80 100 default"]


def test_the_change_of_a_service_that_was_removed_is_shown_and_can_be_reset(tmp_path):
    with agents(tmp_path) as cluster:
        agent = cluster.start(OURS, "host", "--service=web=80,canary=81")
        shown(agent, "canary", "0")
        agent.process.kill()
        agent.wait(TIMEOUT)
        agent = cluster.start(OURS, "host", "--service=web=80", host=agent.host)
        assert shown(agent) == ["canary - 0 gossip weight", "web 80 100 default"]
        shown(agent, "canary", "reset")
        assert shown(agent) == ["web 80 100 default"]


def test_tags_file_keeps_a_change_but_not_a_weight_that_was_removed_from_the_settings(tmp_path):
    tags_file = f"--tags-file={tmp_path / 'tags.json'}"
    with agents(tmp_path) as cluster:
        shown(cluster.start(OURS, "before", tags_file, "--service=web=80@5%,api=81"), "api", "7")
        restarted = cluster.start(OURS, "after", tags_file, "--service=web=80,api=81")
        assert shown(restarted) == ["api 81 7 gossip weight", "web 80 100 default"]


@pytest.mark.parametrize("service", ["web=[fd00::1]:8001", "-api"])
def test_printed_reset_command_can_be_pasted_into_a_shell(host, service, tmp_path):
    (tmp_path / "web=f:8001").touch()  # an unquoted address would match this name
    host.run("tags", "--set=svc.web=[fd00::1]:8001", "--set=svc.-api=9001")
    try:
        *_, duration = shown(host, "--", service, "5")
        (command,) = re.findall(r"until 'gossip (.*)'\.", duration)
        script = f"{shlex.join(OURS)} {command}"
        environment = os.environ | {"GOSSIP_RPC_ADDR": host.rpc}
        subprocess.run(["sh", "-c", script], cwd=tmp_path, env=environment, check=True)
        assert not any(tag.startswith(OVERRIDE_PREFIX) for tag in host.members()["host"].tags)
    finally:
        host.run("tags", "--set=svc.web=8001 :8003", "--delete=svc.-api")
