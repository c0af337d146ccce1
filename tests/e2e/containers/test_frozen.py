"""Soak test: one of five containers hangs under load, as when its host swaps or takes a snapshot."""

import time

import pytest

from lb.demo.load import Tally
from tests.e2e.containers.engine import ComposeSite, docker
from tests.e2e.containers.load import requests
from tests.e2e.containers.site import is_served_by, names
from tests.e2e.containers.soak_harness import RATE, report
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.soak, pytest.mark.timeout(900)]
LONGEST = 3.0
PAUSE = 15


def pause_one_of_five(site: ComposeSite) -> Tally:
    site.up(web=5)
    eventually(lambda: is_served_by(site, names(site)), 90, "all five serve")
    victim = site.containers("web")[0]
    with requests(site.address(), RATE) as tally:
        time.sleep(2)
        docker("pause", victim.id)
        time.sleep(PAUSE)
        docker("unpause", victim.id)
        serves = eventually(lambda: is_served_by(site, names(site)), 60, "all five serve again", interval=0.1)
    report("pause of one of five", tally, serves=serves)
    return tally


def test_image_with_debian_12_retries_the_requests_of_a_paused_container(new_site, images, tmp_path):
    image = images.build(
        "haproxy", "--build-arg=BASE=debian:bookworm-slim", tag=f"{images.prefix}-haproxy-2.6"
    )
    override = tmp_path / "image.yaml"
    override.write_text(f"services: {{haproxy: {{image: {image}}}}}")
    with new_site("compose.yaml", str(override)) as site:
        tally = pause_one_of_five(site)
        assert tally.failed == 0, tally.failures
        assert tally.slowest <= LONGEST


def test_default_image_aborts_the_requests_of_a_paused_container_and_warns(new_site):
    """HAProxy 3.0 retries these requests only if `gossip-lb` has CAP_NET_ADMIN."""
    with new_site() as site:
        tally = pause_one_of_five(site)
        assert tally.failures.keys() == {"connection closed before the response was complete"}
        assert tally.failed < RATE / 5 * LONGEST, "the paused container went on getting requests"
        assert tally.slowest < PAUSE / 2
        assert "requests at a frozen host may fail" in site.container("haproxy").logs
