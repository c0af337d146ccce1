"""A command that the agent refuses for lack of permission ends with that one line, and does not retry."""

import socket

import pytest

from tests.support.agents import OURS
from tests.support.users import WWW_DATA, gossip_as
from tests.support.waiting import eventually

pytestmark = pytest.mark.needs("other_user")


def test_refused_command_does_not_wait_for_its_timeout(cluster):
    balancer = cluster.start(OURS, "lb", "-tag=lb_drain=4")
    agent = cluster.start(OURS, "web-1", "-service=web=8000", f"-join={balancer.host}:7946")
    eventually(lambda: "lb" in agent.members())
    with socket.create_server((agent.host, 8000)):
        for words in (("deploy", "true"), ("drain",), ("undrain", "--up-timeout=1h"), ("ready", "--wait=1h")):
            done = gossip_as(WWW_DATA, agent, *words)
            (line,) = (done.stdout + done.stderr).splitlines()
            assert (done.returncode, line.startswith("permission denied")) == (1, True), (words, line)
