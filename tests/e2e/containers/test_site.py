"""Runs compose.yaml under Docker: the site serves requests while containers leave and crash."""

import threading
import time
from base64 import b64encode

import pytest

from gossip.version import RELEASE, SHOWN_DIGITS, commit_of
from tests.e2e.containers.engine import BUNDLED_PYTHON, ROOT, ComposeSite
from tests.e2e.containers.load import requests
from tests.e2e.containers.site import get, is_served_by, names
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.timeout(600)]

RATE = 50.0


def test_requests_reach_every_web_container(site: ComposeSite) -> None:
    assert len(names(site)) == 2
    assert is_served_by(site, names(site))


def test_init_processes_run_without_root_capabilities_or_a_writable_root(site: ComposeSite) -> None:
    for container in (site.container("haproxy"), *site.containers("web")):
        status = container.execute("cat", "/proc/1/status")
        assert "CapEff:\t0000000000000000" in status
        assert "NoNewPrivs:\t1" in status
        assert "Uid:\t1000\t1000\t1000\t1000" in status
        assert container.inspect()["HostConfig"]["ReadonlyRootfs"]


@pytest.mark.parametrize("port", [7374, 8404], ids=["cluster", "haproxy"])
def test_both_status_pages_need_the_same_password(site: ComposeSite, port: int) -> None:
    ask = (
        f"exec 3<>/dev/tcp/haproxy/{port}; printf 'GET / HTTP/1.1\r\nHost: 127.0.0.1\r\n%s\r\n' \"$0\" >&3; "
        "head -c 12 <&3"
    )
    password = f"Authorization: Basic {b64encode(b'gossip:gossip').decode()}\r\n"
    web = site.containers("web")[0]
    answers = [web.execute("bash", "-c", ask, header) for header in ("", password)]
    assert answers == ["HTTP/1.1 401", "HTTP/1.1 200"]


def test_version_in_a_container_names_the_commit(site: ComposeSite) -> None:
    # An image build knows the commit but not the number of commits. In a linked work tree it knows neither.
    commit = commit_of(ROOT / ".git") if (ROOT / ".git").is_dir() else ""
    shown = f"{RELEASE}+0.g{commit[:SHOWN_DIGITS]}" if commit else RELEASE
    for container in (site.container("haproxy"), *site.containers("web")):
        assert container.execute("gossip", "--version").splitlines()[0] == shown


def test_an_agent_compiles_nothing_as_it_starts(site: ComposeSite) -> None:
    script = """
import os, sys
sys.path.insert(0, "/opt/gossip/lib")
import gossip.agent.service
files = [getattr(module, "__cached__", None) for module in list(sys.modules.values())]
print([file for file in files if file and not os.path.exists(file)])
"""
    assert site.container("haproxy").execute("python3", "-c", script) == "[]"
    assert site.containers("web")[0].execute(BUNDLED_PYTHON, "-c", script) == "[]"


def test_an_agent_keeps_no_docstrings_and_its_commands_have_their_help(site: ComposeSite) -> None:
    web = site.containers("web")[0]
    assert web.execute(BUNDLED_PYTHON, "-c", "import trio; print(trio.run.__doc__)") == "None"
    assert "Take this host's services out" in web.execute("gossip", "drain", "--help")


def test_containers_are_healthy(site: ComposeSite) -> None:
    everything = [site.container("haproxy"), *site.containers("web")]
    eventually(lambda: {one.health for one in everything} == {"healthy"}, what="all are healthy")


def test_stopped_container_leaves_and_no_request_fails(site: ComposeSite) -> None:
    balancer, (leaver, *_) = site.container("haproxy"), site.containers("web")
    with requests(site.address(), RATE) as tally:
        time.sleep(0.5)
        assert leaver.stop() < 10
        assert balancer.members()[leaver.id] == "left"
        time.sleep(0.5)
    assert leaver.exit_code == 0
    assert tally.failed == 0, tally.failures
    steps = ("leaving gracefully", "member left")
    found = [leaver.logs.find(step) for step in steps]
    assert -1 not in found
    assert found == sorted(found)


def test_killed_container_fails_and_no_get_fails(site: ComposeSite) -> None:
    balancer, (victim, *_) = site.container("haproxy"), site.containers("web")
    with requests(site.address(), RATE) as tally:
        time.sleep(0.5)
        victim.kill()
        eventually(lambda: balancer.members()[victim.id] == "failed", what="the killed container is failed")
    assert victim.exit_code == 137
    assert tally.failed == 0, tally.failures


def test_update_replaces_web_containers_one_by_one_and_no_request_fails(site: ComposeSite) -> None:
    before, balancer = names(site), site.container("haproxy")
    with requests(site.address(), RATE) as tally:
        site.update("web")
        eventually(lambda: is_served_by(site, names(site)), what="only the new ones serve")
    assert len(names(site)) == len(before)
    assert not names(site) & before
    assert site.container("haproxy").id == balancer.id
    assert tally.failed == 0, tally.failures


def test_stopped_balancer_answers_what_is_in_flight_and_exits_with_zero(site: ComposeSite) -> None:
    balancer = site.container("haproxy")
    address = site.address()
    answers: list[dict[str, object]] = []
    asker = threading.Thread(target=lambda: answers.append(get(address, "/?delay=2")))
    asker.start()
    time.sleep(0.5)
    assert balancer.stop() < 10
    asker.join(10)
    assert balancer.exit_code == 0
    assert len(answers) == 1
