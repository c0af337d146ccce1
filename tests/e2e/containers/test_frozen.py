"""Long: one of five containers freezes under load, as one does whose engine swaps or takes a snapshot."""

import time
from collections.abc import Callable

import pytest

from tests.e2e.containers.engine import Site, docker, wait_until
from tests.e2e.containers.load import requests
from tests.e2e.containers.site import is_served_by, names
from tests.e2e.containers.test_soak import RATE, report

pytestmark = [pytest.mark.docker, pytest.mark.soak, pytest.mark.timeout(900)]
LONGEST = 3.0


def test_pause_of_one_of_five_fails_no_request(new_site: Callable[..., Site]) -> None:
    with new_site() as site:
        site.up(web=5)
        wait_until(lambda: is_served_by(site, names(site)), "all five serve", 90)
        victim = site.containers("web")[0]
        with requests(site.address(), RATE) as tally:
            time.sleep(2)
            docker("pause", victim.id)
            time.sleep(15)
            docker("unpause", victim.id)
            serves = wait_until(lambda: is_served_by(site, names(site)), "all five serve again", 60)
        report("pause of one of five", tally, serves=serves)
        assert tally.failed == 0, tally.failures
        assert tally.slowest <= LONGEST
