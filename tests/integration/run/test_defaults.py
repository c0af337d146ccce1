"""What the agent of ``gossip run`` does without a service, and without a unique name."""

import os
import signal

import pytest

from tests.integration.run.harness import TIMEOUT
from tests.support.agents import OURS
from tests.support.waiting import eventually

pytestmark = pytest.mark.system


def test_missing_service_is_one_line_that_names_the_variable(parent):
    del parent.variables["GOSSIP_SERVICES"]
    parent.start(*parent.server())
    parent.wait_for("set GOSSIP_SERVICES=NAME=PORT")
    assert parent.errors.count("no service") == 1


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
