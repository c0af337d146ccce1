"""No request fails while a server that could respond is up, whatever is done to a site of real processes.

To run another scenario for any duration, set PROMISE_SEED and PROMISE_SECONDS:

``PROMISE_SEED=7 PROMISE_SECONDS=3600 pytest tests/e2e/availability/test_availability.py -k random``
"""

import os
import signal
import time
from collections import Counter

import pytest

from tests.e2e.availability.clients import UPLOAD_TIME, all_traffic, web_traffic
from tests.e2e.availability.operations import Operations, restart_haproxy
from tests.e2e.availability.oracle import REACTION_TIME, failures_among
from tests.e2e.availability.scenario import POOLS, Step, generate, play, read
from tests.support.load import MAX_STALL, Exchange
from tests.support.site import Site

SEED = int(os.environ.get("PROMISE_SEED", "1"))
SECONDS = float(os.environ.get("PROMISE_SECONDS", "40"))
CONTEXT = 8.0
"""Seconds of operations that are shown before the first preventable failure."""
ROUNDS = 10

pytestmark = [pytest.mark.haproxy, pytest.mark.system]


def assert_available(site: Site, steps: list[Step]) -> str:
    """Play `steps` under load, and return a summary."""
    operations = Operations(site, POOLS)
    with site.load(all_traffic(), max_in_flight=80, max_stall=UPLOAD_TIME + MAX_STALL) as load:
        load.wait_for(200)
        play(operations, steps)
        time.sleep(2 * REACTION_TIME)  # the last step may still cost requests
    excused = [(operations.record.excuse(failure), failure) for failure in failures_among(load.exchanges)]
    faults = [failure for excuse, failure in excused if not excuse]
    assert not faults, timeline(operations, faults)
    return f"{len(steps)} steps, {load}; excused: {dict(Counter(excuse for excuse, _ in excused))}"


def timeline(operations: Operations, faults: list[Exchange]) -> str:
    first = faults[0]
    notes = [(at, text) for at, text in operations.notes if first.sent - CONTEXT < at < first.ended + 1]
    lines = [f"{at - first.sent:+7.2f} {text[:260]}" for at, text in sorted(notes)]
    counts = dict(Counter((fault.kind, fault.problem) for fault in faults))
    clock = time.strftime("%T", time.gmtime(first.sent))
    return "\n".join([f"{counts}; first at {clock} in {operations.balancer.folder}/daemon.log", *lines])


@pytest.mark.timeout(4 * SECONDS + 200)
def test_random_operations_cost_no_request(site: Site, show) -> None:
    show(f"seed {SEED}: {assert_available(site, generate(SEED, SECONDS))}")


def test_server_added_while_haproxy_cfg_was_invalid_keeps_serving_after_the_fix(site: Site) -> None:
    steps = (
        "0 stop-agent rpc-1; 3 break-file; 3 kill-lb; 5 start-agent rpc-1; 9 stop-agent rpc-2; 12 mend-file"
    )
    assert_available(site, read(steps))


@pytest.mark.soak
@pytest.mark.timeout(900)
@pytest.mark.parametrize("what", ["agents", "hosts", "HAProxy", "load balancers"])
def test_rolling_restarts_behind_two_load_balancers_fail_no_request(site: Site, show, what: str) -> None:
    operations = Operations(site, {f"web-{number}": "web" for number in (1, 2, 3)}, balancers=2)
    with site.load(web_traffic(), max_in_flight=60, max_stall=UPLOAD_TIME + MAX_STALL) as load:
        for _ in range(ROUNDS):
            if what in ("agents", "hosts"):
                for name in operations.hosts:
                    (operations.restart if what == "hosts" else operations.restart_agent)(name)
                continue
            for balancer in site.balancers:
                if what == "load balancers":
                    balancer.restart_daemon(signal.SIGTERM)
                restart_haproxy(balancer, signal.SIGUSR1)
                load.wait_for(1)  # a client that this HAProxy has refused must first reach the other HAProxy
        site.wait_until_idle()
    show(f"{ROUNDS} rolling restarts of the {what}: {load}")
    assert load.problems == {}
