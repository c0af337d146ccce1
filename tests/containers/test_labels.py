"""One agent on the host announces the labelled containers of a real engine; no image knows of it."""

import signal
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path

import pytest

from tests.agents import OURS, Agent, agents
from tests.containers.engine import Container, Images, Standalone, docker, wait_until
from tests.containers.relay import Relay

pytestmark = [pytest.mark.docker, pytest.mark.timeout(300)]

Start = Callable[..., AbstractContextManager[Container]]
SERVER = ("-m", "http.server", "8000")
"""As the first process of a container it ignores SIGTERM."""
PLAIN = ("--entrypoint", "python3", "--label", "gossip.service=web:8000")
CHECKED = (*PLAIN, "--health-cmd", "test -e /run/up", "--health-interval", "1s", "--health-retries", "1")


@pytest.fixture
def start(images: Images, lonely: str) -> Start:
    """Return a starter of web servers; it takes options of ``docker run``."""
    make = Standalone(lonely, f"{images.prefix}-web", lonely)
    return lambda *options: make.start(*SERVER, options=options or (*PLAIN, "--no-healthcheck"))


@pytest.fixture
def relay(tmp_path: Path) -> Iterator[Relay]:
    """A way to the engine that can be cut."""
    made = Relay(tmp_path / "docker.sock")
    yield made
    made.cut()


@pytest.fixture
def agent(tmp_path: Path, lonely: str, relay: Relay) -> Iterator[Agent]:
    """An agent that follows the engine."""
    with agents(tmp_path) as started:
        options = ("-docker", f"-docker-socket={tmp_path}/docker.sock", f"-docker-network={lonely}")
        yield started.start(OURS, "host", "-tag=dc=eu", "-service=db=5432", *options)


def place(container: Container) -> str:
    return f"{container.address}:8000"


def announces(agent: Agent, *containers: Container) -> bool:
    """Whether these containers are the servers of the service web, and nothing else has changed."""
    tags = dict(agent.members()["host"].tags)
    expected = " ".join(sorted(map(place, containers)))
    return tags == {"dc": "eu", "svc.db": "5432"} | ({"svc.web": expected} if containers else {})


def wait_for(agent: Agent, *containers: Container) -> float:
    names = ", ".join(one.id for one in containers) or "none"
    return wait_until(partial(announces, agent, *containers), f"these are announced: {names}", 20)


def test_containers_come_when_they_serve_and_go_before_they_end(agent: Agent, start: Start) -> None:
    with start() as one, start() as two:
        wait_for(agent, one, two)
        docker("pause", one.id)
        wait_for(agent, two)
        docker("unpause", one.id)
        wait_for(agent, one, two)
        docker("kill", "-s", "TERM", two.id)
        wait_for(agent, one)
        assert two.is_running
        with start() as three:
            wait_for(agent, one, three)
    wait_for(agent)


def test_a_health_check_decides_if_there_is_one(agent: Agent, start: Start) -> None:
    with start() as one, start(*CHECKED) as two:
        wait_for(agent, one)
        two.execute("touch", "/run/up")
        wait_for(agent, one, two)
        two.execute("rm", "/run/up")
        wait_for(agent, one)


def test_a_mistake_in_a_label_is_named_and_harms_no_other_container(agent: Agent, start: Start) -> None:
    wrong = (*PLAIN, "--label", "gossip.service=web:80:80", "--no-healthcheck")
    with start(*wrong) as bad, start() as good:
        wait_for(agent, good)
        name = bad.inspect()["Name"].removeprefix("/")
        (line,) = [line for line in agent.log.read_text().splitlines() if "labels do not fit" in line]
        assert f"container={name} reason=\"service 'web': 80:80 is a port mapping" in line


def test_what_is_announced_outlives_the_engine_and_is_read_again(
    agent: Agent, start: Start, relay: Relay
) -> None:
    with start() as one:
        with start() as two:
            wait_for(agent, one, two)
            relay.cut()
            wait_until(
                lambda: "cannot follow the container engine" in agent.log.read_text(), "the agent notices"
            )
        with start() as three:
            assert agent.members()["host"].tags["svc.web"].count(":") == 2
            relay.mend()
            wait_for(agent, one, three)


def test_other_changes_of_tags_leave_containers_alone(agent: Agent, start: Start) -> None:
    with start() as one:
        wait_for(agent, one)
        assert agent.run("tags", "-set", "dc=us").returncode == 0
        assert agent.members()["host"].tags == {"dc": "us", "svc.db": "5432", "svc.web": place(one)}
        agent.signal(signal.SIGHUP)
        wait_for(agent, one)
    wait_for(agent)


def test_a_drained_service_stays_out_while_all_its_containers_are_replaced(
    agent: Agent, start: Start
) -> None:
    def wait_for_tag(name: str, value: str) -> None:
        expected = {"dc": "eu", "svc.db": "5432", name: value}
        wait_until(lambda: agent.members()["host"].tags == expected, f"{name}={value}", 20)

    with start() as old:
        wait_for(agent, old)
        assert agent.run("drain", "--service=web").returncode == 0
        wait_for_tag("out.web", place(old))
    wait_for_tag("out.web", "")
    with start() as new:
        wait_for_tag("out.web", place(new))
        assert agent.run("undrain", "--service=web").returncode == 0
        wait_for(agent, new)
