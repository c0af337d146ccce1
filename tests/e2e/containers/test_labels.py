"""An agent on the host announces the labelled containers of a real Docker daemon."""

import signal
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager
from functools import partial
from pathlib import Path

import pytest

from tests.e2e.containers.engine import PROJECT_LABEL, Container, Images, Standalone, docker
from tests.e2e.containers.relay import Relay
from tests.support.agents import OURS, Agent, agents
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.usefixtures("sole_user_of_labels"), pytest.mark.timeout(300)]

Start = Callable[..., AbstractContextManager[Container]]
SERVER = ("-m", "http.server", "8000")
"""As the init process of a container, this server ignores SIGTERM."""
PLAIN = ("--entrypoint", "python3", "--label", "gossip.service=web:8000")
CHECKED = (*PLAIN, "--health-cmd", "test -e /run/up", "--health-interval", "1s", "--health-retries", "1")


@pytest.fixture
def start(images: Images, standalone_network: str) -> Start:
    """Return a function that starts a web server container with the given ``docker run`` options."""
    make = Standalone(standalone_network, f"{images.prefix}-web", standalone_network)
    return lambda *options: make.start(*SERVER, options=options or (*PLAIN, "--no-healthcheck"))


@pytest.fixture
def relay(tmp_path: Path) -> Iterator[Relay]:
    """A proxy in front of Docker's socket that a test can disconnect."""
    made = Relay(tmp_path / "docker.sock")
    yield made
    made.cut()


@pytest.fixture
def agent(tmp_path: Path, standalone_network: str, relay: Relay) -> Iterator[Agent]:
    """An agent that advertises Docker's containers."""
    with agents(tmp_path) as started:
        options = (
            "-docker",
            f"-docker-socket={tmp_path}/docker.sock",
            f"-docker-network={standalone_network}",
        )
        yield started.start(OURS, "host", "-tag=dc=eu", "-service=db=5432", *options)


def address(container: Container) -> str:
    return f"{container.address}:8000"


def announces(agent: Agent, *containers: Container) -> bool:
    """Return whether exactly these containers are registered for `web`, and nothing else has changed."""
    tags = dict(agent.members()["host"].tags)
    expected = " ".join(sorted(map(address, containers)))
    return tags == {"dc": "eu", "svc.db": "5432"} | ({"svc.web": expected} if containers else {})


def wait_for_registrations(agent: Agent, *containers: Container) -> float:
    names = ", ".join(one.id for one in containers) or "none"
    return eventually(
        partial(announces, agent, *containers), 20, f"these are announced: {names}", interval=0.1
    )


def test_containers_are_announced_when_ready_and_withdrawn_before_they_exit(
    agent: Agent, start: Start
) -> None:
    with start() as one, start() as two:
        wait_for_registrations(agent, one, two)
        docker("pause", one.id)
        wait_for_registrations(agent, two)
        docker("unpause", one.id)
        wait_for_registrations(agent, one, two)
        docker("kill", "-s", "TERM", two.id)
        wait_for_registrations(agent, one)
        assert two.is_running
        with start() as three:
            wait_for_registrations(agent, one, three)
    wait_for_registrations(agent)


def test_health_check_decides_whether_a_container_is_advertised(agent: Agent, start: Start) -> None:
    with start() as one, start(*CHECKED) as two:
        wait_for_registrations(agent, one)
        two.execute("touch", "/run/up")
        wait_for_registrations(agent, one, two)
        two.execute("rm", "/run/up")
        wait_for_registrations(agent, one)


@pytest.mark.soak
def test_container_whose_checks_fail_after_an_unpause_is_withdrawn(agent: Agent, start: Start) -> None:
    # A pause sets the status to unhealthy without an event, so the failing checks do not cause one either.
    with start(*CHECKED, "--health-interval", "2s") as one:
        one.execute("touch", "/run/up")
        wait_for_registrations(agent, one)
        one.execute("rm", "/run/up")
        docker("pause", one.id)
        wait_for_registrations(agent)
        docker("unpause", one.id)
        eventually(lambda: "health check is failing" in agent.log.read_text(), 20, "the agent notices")
        assert announces(agent)


def test_one_off_and_waiting_containers_are_logged_and_not_announced(agent: Agent, start: Start) -> None:
    one_off = (*PLAIN, "--no-healthcheck", "--label", "com.docker.compose.oneoff=True")
    with start(*one_off), start(*CHECKED, "--health-interval", "5m"), start() as regular:
        wait_for_registrations(agent, regular)
        assert "one-off containers of 'compose run'" in agent.log.read_text()
        assert "health check, which runs every 300 s" in agent.log.read_text()


def test_a_shared_network_is_found_by_its_compose_name_until_its_owner_exits(
    agent: Agent, images: Images, standalone_network: str
) -> None:
    network, image = f"{standalone_network}-renamed", f"{images.prefix}-web"
    labels = (
        "--label",
        f"{PROJECT_LABEL}={standalone_network}",
        "--label",
        "com.docker.compose.network=front",
    )
    docker("network", "create", "--internal", *labels, network)
    try:
        with Standalone(standalone_network, image, network).start(
            "300", options=("--entrypoint", "sleep")
        ) as owner:
            options = (*PLAIN, "--no-healthcheck", "--label", "gossip.network=front")
            with Standalone(standalone_network, image, f"container:{owner.id}").start(
                *SERVER, options=options
            ) as web:
                wait_for_registrations(agent, owner)
                docker("kill", owner.id)
                wait_for_registrations(agent)
                assert web.is_running
    finally:
        docker("network", "rm", network)


def test_invalid_label_is_reported_and_does_not_affect_other_containers(agent: Agent, start: Start) -> None:
    wrong = (*PLAIN, "--label", "gossip.service=web:80:80", "--no-healthcheck")
    with start(*wrong) as bad, start() as good:
        wait_for_registrations(agent, good)
        name = bad.inspect()["Name"].removeprefix("/")
        (line,) = [line for line in agent.log.read_text().splitlines() if "labels do not fit" in line]
        assert f"container={name} reason=\"service 'web': 80:80 is a port mapping" in line


def test_servers_stay_while_docker_is_unreachable_and_are_resynced_afterwards(
    agent: Agent, start: Start, relay: Relay
) -> None:
    with start() as one:
        with start() as two:
            wait_for_registrations(agent, one, two)
            relay.cut()
            eventually(
                lambda: "cannot follow the container engine" in agent.log.read_text(),
                what="the agent notices",
            )
        with start() as three:
            assert agent.members()["host"].tags["svc.web"].count(":") == 2
            relay.mend()
            wait_for_registrations(agent, one, three)


def test_other_tag_changes_do_not_affect_containers(agent: Agent, start: Start) -> None:
    with start() as one:
        wait_for_registrations(agent, one)
        assert agent.run("tags", "-set", "dc=us").returncode == 0
        assert agent.members()["host"].tags == {"dc": "us", "svc.db": "5432", "svc.web": address(one)}
        agent.signal(signal.SIGHUP)
        wait_for_registrations(agent, one)
    wait_for_registrations(agent)


def test_a_drained_service_stays_drained_while_all_its_containers_are_replaced(
    agent: Agent, start: Start
) -> None:
    def tags_without_holds() -> dict[str, str]:
        return {
            tag: value for tag, value in agent.members()["host"].tags.items() if not tag.startswith("hold.")
        }

    def wait_for_tag(name: str, value: str) -> None:
        expected = {"dc": "eu", "svc.db": "5432", name: value}
        eventually(lambda: tags_without_holds() == expected, 20, f"{name}={value}")

    with start() as old:
        wait_for_registrations(agent, old)
        assert agent.run("drain", "--service=web").returncode == 0
        wait_for_tag("out.web", address(old))
    wait_for_tag("out.web", "")
    with start() as new:
        wait_for_tag("out.web", address(new))
        assert agent.run("undrain", "--service=web").returncode == 0
        wait_for_registrations(agent, new)
