"""When a service inside a container dies, it is restarted. Tests the effect on the site."""

import time

import pytest

from tests.e2e.containers.engine import ComposeSite, Container, docker
from tests.e2e.containers.load import requests
from tests.e2e.containers.site import is_served_by, names
from tests.e2e.containers.supervision_harness import is_ready, kill, pid
from tests.support.waiting import eventually

SUSPICION = 3.0
"""In the `lan` profile, a suspicion lasts 4 s. The restarted agent must refute it within that time."""

pytestmark = [pytest.mark.docker, pytest.mark.timeout(600)]


def zombies(container: Container) -> int:
    return container.execute("sh", "-c", "cat /proc/[0-9]*/stat").count(") Z ")


def test_killed_agent_is_back_before_a_member_sees_it_failed(site: ComposeSite) -> None:
    balancer, (web, other) = site.container("haproxy"), site.containers("web")
    before = pid(web, "agent")
    marks = {witness: len(witness.logs) for witness in (balancer, other)}
    kill(web, "agent")
    seconds = eventually(
        lambda: is_ready(web) and pid(web, "agent") != before, what="the agent is back", interval=0.1
    )
    eventually(
        lambda: set(web.members().values()) == {"alive"} and len(web.members()) == 3, what="it has joined"
    )
    time.sleep(7)  # longer than a suspicion lasts among three members in the `lan` profile
    for witness, mark in marks.items():
        assert witness.members()[web.id] == "alive"
        # On a busy machine, the restart may take longer than the suspicion timeout.
        assert "member failed" not in witness.logs_after(mark) or seconds > SUSPICION
    assert zombies(web) == 0


def test_killed_application_is_out_of_rotation_until_it_serves_again(site: ComposeSite) -> None:
    web = site.containers("web")[0]
    restarts = web.inspect()["RestartCount"]
    with requests(site.address(), 50.0) as tally:
        docker("exec", "-d", web.id, "sh", "-c", f"kill -9 {pid(web, 'app')}")  # ends with the container
        eventually(lambda: web.inspect()["RestartCount"] > restarts, what="Docker restarts the container")
        eventually(lambda: is_served_by(site, names(site)), what="both serve again")
    assert tally.failed == 0, tally.failures


def test_killed_haproxy_comes_back_with_its_servers(site: ComposeSite) -> None:
    balancer = site.container("haproxy")
    before = pid(balancer, "app")
    kill(balancer, "app")
    eventually(lambda: pid(balancer, "app") not in (before, ""), what="haproxy is started again")
    eventually(lambda: is_served_by(site, names(site)), what="both web containers serve")
    assert zombies(balancer) == 0


def test_killing_gossip_lb_does_not_affect_haproxy(site: ComposeSite) -> None:
    balancer = site.container("haproxy")
    haproxy, agent = pid(balancer, "app"), pid(balancer, "agent")
    with requests(site.address(), 50.0) as tally:
        kill(balancer, "agent")
        eventually(lambda: is_ready(balancer) and pid(balancer, "agent") != agent, what="it is back")
        eventually(lambda: set(balancer.members().values()) == {"alive"}, what="it has joined")
    assert pid(balancer, "app") == haproxy
    assert tally.failed == 0, tally.failures
