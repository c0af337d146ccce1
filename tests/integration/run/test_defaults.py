"""What the agent of ``gossip run`` does with and without a service, and without a unique name."""

import os
import signal

import pytest

from tests.integration.run.harness import TIMEOUT
from tests.support.agents import OURS, Agent
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


def test_missing_service_is_one_line_that_names_the_variable(parent):
    del parent.variables["GOSSIP_SERVICES"]
    parent.start(*parent.server())
    parent.wait_for("set GOSSIP_SERVICES=NAME=PORT")
    assert parent.errors.count("no service") == 1


@pytest.mark.parametrize(("filler", "has_tag"), [(0, True), (485, False)])
def test_member_says_that_it_starts_with_its_application_if_its_tags_have_room(parent, filler, has_tag):
    parent.variables["GOSSIP_TAGS"] = "a=" + "x" * filler
    parent.start(*parent.server())
    eventually(parent.members, TIMEOUT, lambda: parent.errors)
    agent = Agent("app", parent.host, OURS, parent.process, None)
    assert ("lb_run" in agent.members()["app"].tags) is has_tag
    assert agent.run("reload").returncode == 0
    assert ("lb_run" in agent.members()["app"].tags) is has_tag


def test_tags_file_does_not_pass_the_tag_on_to_an_agent_that_runs_alone(parent, tmp_path):
    tags_file = tmp_path / "tags.json"
    parent.variables["GOSSIP_TAGS_FILE"] = str(tags_file)
    parent.start(*parent.server())
    eventually(parent.members, TIMEOUT, lambda: parent.errors)
    agent = Agent("app", parent.host, OURS, parent.process, None)
    assert agent.run("tags", "--set", "zone=eu").returncode == 0
    assert "lb_run" in agent.members()["app"].tags
    assert "lb_run" not in tags_file.read_text()


@pytest.fixture
def taken_name(parent, cluster):
    """Give the host name to another member, and make that member's cluster the seed of `parent`."""
    name = os.uname().nodename
    seed = cluster.start(OURS, "seed")
    cluster.start(OURS, name, f"-join={seed.host}")
    eventually(lambda: name in seed.statuses(), TIMEOUT, "the first replica")
    parent.variables["GOSSIP_RETRY_JOIN"] = seed.host
    return name


def test_conflicting_host_name_gets_a_suffix_that_survives_a_restart(parent, taken_name):
    del parent.variables["GOSSIP_NODE"]
    parent.start(*parent.server())
    eventually(lambda: list(parent.members().values()) == ["alive"] * 3, TIMEOUT, lambda: parent.errors)
    (name,) = set(parent.members()) - {"seed", taken_name}
    os.kill(parent.agent_pid, signal.SIGKILL)
    parent.wait_for(f'msg="agent running" member={name}', 2)
    assert parent.errors.count("name conflict lost") == 1


def test_configured_name_gets_no_suffix(parent, taken_name):
    parent.variables["GOSSIP_NODE"] = taken_name
    parent.start(*parent.server())
    parent.wait_for("give this agent a unique name")
