"""Soak test: steady load while containers start, leave, crash, hang and move."""

import time
from collections.abc import Callable, Iterator

import pytest

from tests.e2e.containers.engine import ComposeSite, Images, Standalone, docker
from tests.e2e.containers.load import requests, requests_within
from tests.e2e.containers.site import get, is_served_by, names
from tests.e2e.containers.soak_harness import RATE, report
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.soak, pytest.mark.timeout(900)]


def settled(site: ComposeSite) -> bool:
    """Whether exactly the running containers serve, and all members agree that they are alive."""
    return is_served_by(site, names(site))


def scale(site: ComposeSite, count: int) -> float:
    """Scale the web containers, and return the seconds until exactly those containers serve requests."""
    began = time.monotonic()
    site.up(web=count)
    eventually(lambda: len(names(site)) == count and settled(site), 60, f"{count} web containers serve")
    return time.monotonic() - began


@pytest.fixture
def busy_site(new_site: Callable[..., ComposeSite]) -> Iterator[ComposeSite]:
    with new_site() as site:
        site.up(web=2)
        eventually(lambda: settled(site), 60, "the site serves")
        yield site


def test_scaling_up_and_down_fails_no_request(busy_site: ComposeSite) -> None:
    with requests(busy_site.address(), RATE) as tally:
        time.sleep(2)
        up = scale(busy_site, 10)
        time.sleep(2)
        down = scale(busy_site, 3)
        time.sleep(2)
    report("scale 2 -> 10 -> 3", tally, up=up, down=down)
    assert tally.failed == 0, tally.failures


def test_stop_of_five_at_once_fails_no_request(busy_site: ComposeSite) -> None:
    scale(busy_site, 8)
    victims = busy_site.containers("web")[:5]
    with requests(busy_site.address(), RATE) as tally:
        time.sleep(2)
        began = time.monotonic()
        docker("stop", *(victim.id for victim in victims))
        stopped = time.monotonic() - began
        eventually(lambda: settled(busy_site), what="the other three serve")
        time.sleep(2)
    report("docker stop of five", tally, stopped=stopped)
    assert [victim.exit_code for victim in victims] == [0] * 5
    members = busy_site.container("haproxy").members()
    assert {members[victim.id] for victim in victims} == {"left"}
    assert tally.failed == 0, tally.failures


def test_rolling_update_fails_no_request(busy_site: ComposeSite, images: Images) -> None:
    scale(busy_site, 3)
    image = f"{images.prefix}-web"
    docker("tag", image, f"{image}:before")
    try:
        images.build(
            "",
            "--build-arg",
            f"BASE={image}:before",
            tag=image,
            file="tests/e2e/containers/Dockerfile.update",
        )
        with requests(busy_site.address(), RATE) as tally:
            time.sleep(2)
            began = time.monotonic()
            busy_site.update("web")
            took = time.monotonic() - began
            eventually(lambda: settled(busy_site), 60, "only new containers serve")
            time.sleep(2)
        versions = {get(busy_site.address())["version"] for _ in range(20)}
    finally:
        docker("tag", f"{image}:before", image)
        docker("rmi", f"{image}:before")
    report("rolling update of three", tally, took=took)
    assert versions == {"2"}
    assert tally.failed == 0, tally.failures


def test_kill_of_two_fails_no_get(busy_site: ComposeSite) -> None:
    scale(busy_site, 5)
    victims = busy_site.containers("web")[:2]
    balancer = busy_site.container("haproxy")
    with requests(busy_site.address(), RATE) as tally:
        time.sleep(2)
        began = time.monotonic()
        docker("kill", "-s", "KILL", *(victim.id for victim in victims))
        eventually(lambda: settled(busy_site), what="the other three serve")
        right = time.monotonic() - began
        eventually(
            lambda: [balancer.members()[v.id] for v in victims] == ["failed"] * 2, what="both are failed"
        )
        failed = time.monotonic() - began
        time.sleep(2)
    report("kill -9 of two", tally, right=right, seen_failed=failed)
    assert tally.failed == 0, tally.failures


def test_restarted_balancer_comes_back_by_itself(busy_site: ComposeSite, images: Images) -> None:
    scale(busy_site, 3)
    balancer = busy_site.container("haproxy")
    before = balancer.members()
    with requests_within(busy_site.network, ("haproxy", 8080), RATE, images) as tally:
        time.sleep(2)
        began = time.monotonic()
        docker("stop", balancer.id)
        stopped = time.monotonic()
        docker("start", balancer.id)
        started = time.monotonic()
    eventually(lambda: settled(busy_site), 60, "the site is back")
    back = time.monotonic()
    report("balancer restarted", tally, down=back - began, stop=stopped - began, cold_start=back - started)
    assert balancer.members() == before
    assert back - started < 15


def test_paused_container_is_failed_and_comes_back(busy_site: ComposeSite) -> None:
    scale(busy_site, 3)
    balancer, victim = busy_site.container("haproxy"), busy_site.containers("web")[0]
    victim.wait_for_watching_check()
    with requests(busy_site.address(), RATE) as tally:
        time.sleep(2)
        docker("pause", victim.id)
        seen = eventually(
            lambda: balancer.members()[victim.id] == "failed", what="the paused one is failed", interval=0.1
        )
        docker("unpause", victim.id)
        back = eventually(lambda: balancer.members()[victim.id] == "alive", 60, "it is back", interval=0.1)
        serves = eventually(lambda: settled(busy_site), 60, "all serve", interval=0.1)
        time.sleep(1)
    report("pause", tally, seen_failed=seen, back=back, serves=back + serves)


def test_disconnected_container_fails_and_heals(busy_site: ComposeSite) -> None:
    scale(busy_site, 3)
    balancer, victim = busy_site.container("haproxy"), busy_site.containers("web")[0]
    network = next(iter(victim.inspect()["NetworkSettings"]["Networks"]))
    with requests(busy_site.address(), RATE) as tally:
        time.sleep(2)
        docker("network", "disconnect", network, victim.id)
        seen = eventually(
            lambda: balancer.members()[victim.id] == "failed", what="the lost one is failed", interval=0.1
        )
        docker("network", "connect", "--alias", "gossip", network, victim.id)
        back = eventually(lambda: balancer.members()[victim.id] == "alive", 60, "it is back", interval=0.1)
        serves = eventually(lambda: settled(busy_site), 60, "all serve", interval=0.1)
        time.sleep(1)
    report("network disconnect", tally, seen_failed=seen, back=back, serves=back + serves)
    assert back < 30


def test_container_that_returns_with_another_address_serves_again(busy_site: ComposeSite) -> None:
    scale(busy_site, 3)
    victim = busy_site.containers("web")[0]
    network, settings = next(iter(victim.inspect()["NetworkSettings"]["Networks"].items()))
    with requests(busy_site.address(), RATE) as tally:
        time.sleep(2)
        docker("network", "disconnect", network, victim.id)
        eventually(lambda: "the agent lost its address" in victim.logs, what="the agent notices")
        squatter = Standalone(busy_site.name, victim.inspect()["Config"]["Image"], network)
        with squatter.start("sleep", "60"):
            docker("network", "connect", "--alias", "gossip", network, victim.id)
            moved = victim.address
            back = eventually(
                lambda: is_served_by(busy_site, names(busy_site)), 60, "all serve", interval=0.1
            )
        time.sleep(1)
    report("disconnected, back with another address", tally, back=back)
    assert moved != settings["IPAddress"]
    assert back < 30
