"""Soak test: one of five containers hangs under load, as when its host swaps or takes a snapshot."""

import time

import pytest

from tests.e2e.containers.engine import docker
from tests.e2e.containers.site import is_served_by, names
from tests.support.load import MAX_STALL, REQUEST_TIMEOUT, Http, Load, Traffic
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.soak, pytest.mark.timeout(900)]
RATE = 50
PAUSE = 15


@pytest.mark.parametrize("suite", ["bookworm", "trixie"])
def test_requests_wait_for_a_paused_container_and_none_fails(new_site, images, tmp_path, show, suite):
    base = f"--build-arg=BASE=debian:{suite}-slim"
    is_default = suite == "trixie"
    image = (
        images.build("haproxy")
        if is_default
        else images.build("haproxy", base, tag=f"{images.prefix}-haproxy-2.6")
    )
    override = tmp_path / "image.yaml"
    override.write_text(f"services: {{haproxy: {{image: {image}}}}}")
    with new_site("compose.yaml", str(override)) as site:
        site.up(web=5)
        eventually(lambda: is_served_by(site, names(site)), 90, "all five serve")
        victim = site.containers("web")[0]
        victim.wait_for_watching_check()
        balancers, traffic = [site.container("haproxy").address], [Traffic("GET", RATE, Http())]
        with Load(balancers, traffic, REQUEST_TIMEOUT, max_stall=PAUSE + MAX_STALL) as load:
            load.wait_for(RATE)
            docker("pause", victim.id)
            time.sleep(PAUSE)
            resumed = time.time()
            docker("unpause", victim.id)
            eventually(lambda: is_served_by(site, names(site)), 60, "all five serve again")
    waited = [
        each
        for each in load.exchanges
        if each.sent < resumed and victim.id.encode() in each.body and each.ended > resumed
    ]
    show(f"{load}; {len(waited)} waited for the paused container")
    assert not load.failures, load
    assert waited
    assert len(waited) < RATE / 5 * PAUSE * 0.8, "the paused container went on getting its share"
