"""Soak test: one of five containers hangs under load, as when its host swaps or takes a snapshot."""

import time
from collections.abc import Callable

import pytest

from tests.e2e.containers.engine import ComposeSite, docker
from tests.e2e.containers.load import requests
from tests.e2e.containers.site import is_served_by, names
from tests.e2e.containers.soak_harness import RATE, report
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.soak, pytest.mark.timeout(900)]
LONGEST = 3.0


def test_pause_of_one_of_five_fails_no_request(new_site: Callable[..., ComposeSite]) -> None:
    with new_site() as site:
        site.up(web=5)
        eventually(lambda: is_served_by(site, names(site)), 90, "all five serve")
        victim = site.containers("web")[0]
        with requests(site.address(), RATE) as tally:
            time.sleep(2)
            docker("pause", victim.id)
            time.sleep(15)
            docker("unpause", victim.id)
            serves = eventually(
                lambda: is_served_by(site, names(site)), 60, "all five serve again", interval=0.1
            )
        report("pause of one of five", tally, serves=serves)
        assert tally.failed == 0, tally.failures
        assert tally.slowest <= LONGEST
