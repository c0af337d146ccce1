"""Each guarantee in deploy/README.md, with each recipe. The tests of one recipe share a site.

test_machines.py has the guarantees that need a second load balancer and a spare machine.
"""

import re
import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial

import pytest

from tests.applications.shop.app import DATABASE_OUTAGE
from tests.e2e.containers.engine import EngineError
from tests.e2e.containers.guarantees.recipes import RECIPES, Hosts, Orchestrated, Recipe, Sidecar, Swarm
from tests.e2e.containers.rig import NEEDS_RIG
from tests.e2e.containers.swarm import TIMEOUT, wait_until
from tests.e2e.containers.visitors import MAX_FILE_DELAY, Response, Visitor
from tests.support.waiting import eventually

pytestmark = [
    pytest.mark.docker,
    pytest.mark.soak,
    NEEDS_RIG,
    pytest.mark.needs("curl", "gcc"),
    pytest.mark.timeout(1800),
]

VISIT_INTERVAL = 0.5
"""Seconds. The visits stay below the production example's rate limit."""
SERVER_OUTAGE = 7 * 60
"""Seconds. Nomad's templates give up after five minutes."""
CRASH_LOOP = 45
"""Seconds for which each new process of the application is killed."""
MIN_CRASHES = 3
"""For each replica. Nomad gives up an allocation after its third crash."""
KILL_APPLICATIONS = r"""
    for pid in $(grep -lsaP '^python3\x00app\.py\x00$' /proc/[0-9]*/cmdline | cut -d/ -f3); do
        if kill -KILL $pid; then echo $pid; fi
    done"""
"""Each host has its own PID namespace, so its /proc lists only the processes of this site."""


@pytest.fixture(scope="module", params=RECIPES, ids=lambda kind: kind.__name__.lower())
def recipe(request) -> Iterator[Recipe]:
    made = request.param()
    with made.boot(request):
        made.start()
        wait_for_all_servers(made)
        yield made


def get(recipe: Recipe, path: str = "/", host: int = 0) -> Response:
    with recipe.visitor(host) as visitor:
        return visitor.request(path)


def servers(recipe: Recipe) -> set[str]:
    """Return the containers that serve, or nothing if a request fails."""
    found = set()
    for _ in range(4 * recipe.replicas):
        response = get(recipe)
        if response.status != 200:
            return set()
        found.add(response.body)
    return found


def wait_for_all_servers(recipe: Recipe) -> None:
    wait_until(lambda: len(servers(recipe)) == recipe.replicas, "all replicas serve")


def wait_for_return(recipe: Recipe) -> float:
    """Wait until all replicas are members and serve, and return how many seconds that took.

    The last haproxy.cfg may still be right, so requests alone do not show that the agents are back.
    """

    def are_back() -> bool:
        members = recipe.on_balancer("gossip members -status alive")
        advertising = re.findall(r"(svc\.web|svc\.shop|role=backend).*", members)
        return len(advertising) == recipe.replicas == len(servers(recipe))

    return wait_until(are_back, lambda: recipe.on_balancer("gossip-lb status || true"))


def visit(recipe: Recipe) -> str:
    """Load a page and a late script, send a POST of 7 s, and return what went wrong or "ok"."""
    with recipe.visitor() as visitor:
        page = visitor.request("/")
        time.sleep(MAX_FILE_DELAY)
        script = visitor.request("/site.js")
        time.sleep(MAX_FILE_DELAY)
        post = visitor.request("/report.json", "a=b")
    statuses = page.status, script.status, post.status
    if set(statuses) != {200}:
        return f"statuses {statuses}"
    return "ok" if page.body == script.body else "the script came from another container"


def visits_during(recipe: Recipe, action: Callable[[], object]) -> Counter[str]:
    with ThreadPoolExecutor(100) as pool:
        running, visits = pool.submit(action), []
        while not running.done():
            visits.append(pool.submit(visit, recipe))
            time.sleep(VISIT_INTERVAL)
        running.result()
    return Counter(each.result() for each in visits)


def test_application_sees_the_address_of_the_client(recipe):
    assert get(recipe).headers["X-Client"] == recipe.client_address


def test_update_finishes_slow_posts_and_keeps_the_files_of_each_page(recipe, show):
    old = servers(recipe)
    visits = visits_during(recipe, partial(recipe.deploy, "2"))
    show(visits)
    wait_for_all_servers(recipe)
    assert old.isdisjoint(servers(recipe))
    assert set(visits) == {"ok"}


def test_release_that_answers_500_stops_without_visitors(recipe):
    with pytest.raises(EngineError, match=recipe.rejection):
        recipe.deploy("status-500")
    assert servers(recipe)
    recipe.recover()
    wait_for_all_servers(recipe)


def test_missing_settings_file_removes_no_password(recipe):
    host = recipe.hosts[0]
    host.sh(f"mv {recipe.settings} {recipe.settings}.away")
    try:
        with suppress(EngineError):  # systemd, Nomad and Kubernetes report an error
            recipe.replace_balancer()
        statuses = set()
        for _ in range(20):  # a new load balancer serves its last configuration at first
            wait_until(lambda: isinstance(get(recipe, "/admin").status, int), "a load balancer responds")
            statuses.add(get(recipe, "/admin").status)
            time.sleep(1)
    finally:
        host.sh(f"mv {recipe.settings}.away {recipe.settings}")
    recipe.replace_balancer()
    wait_for_all_servers(recipe)
    assert 401 in statuses
    assert 200 not in statuses


def test_database_outage_kills_no_task(recipe):
    if not isinstance(recipe, Swarm):
        pytest.skip("only Swarm replaces unhealthy containers")
    recipe.site.wait_for_rotation()
    tasks, webs = recipe.site.containers("shop_"), recipe.site.containers("shop_web")
    for name, host in webs.items():
        host.docker("exec", name, "touch", str(DATABASE_OUTAGE))
    time.sleep(40)  # Docker's health check runs more than three times
    for name, host in webs.items():
        host.docker("exec", name, "rm", str(DATABASE_OUTAGE))
    wait_for_all_servers(recipe)
    assert recipe.site.containers("shop_") == tasks


def test_drain_of_a_load_balancers_host_finishes_slow_posts(recipe):
    if not isinstance(recipe, Swarm):
        pytest.skip("only the page for Swarm drains such a host")
    host = recipe.hosts[1]
    with recipe.rig.on_switch(), ThreadPoolExecutor(100) as pool:
        posts = []
        for number in range(40):
            posts.append(pool.submit(Visitor((host.address, 80)).request, "/report.json", "a=b"))
            if number == 10:
                pool.submit(recipe.site.update_node, f"docker node update --availability=drain {host.name}")
            time.sleep(0.25)
    wait_until(lambda: not host.docker("ps", "-q"), "the host is empty")
    recipe.site.update_node(f"docker node update --availability=active {host.name}")
    recipe.site.wait_for_rotation()
    statuses = [each.result().status for each in posts]
    assert {status for status in statuses if "Refused" not in str(status)} == {200}, statuses


def test_reboot_of_an_application_host_finishes_slow_posts(recipe):
    if not isinstance(recipe, Hosts):
        pytest.skip("only the tutorial drains a host that shuts down")

    def reboot() -> None:
        visit(recipe)  # meanwhile, other visitors start their POSTs
        recipe.webs[0].reboot()

    visits = visits_during(recipe, reboot)
    wait_for_return(recipe)
    assert set(visits) == {"ok"}, visits


def test_all_servers_return_after_a_crash_loop(recipe, show):
    crashes, end = 0, time.monotonic() + CRASH_LOOP

    def has_crashed_enough() -> bool:
        nonlocal crashes
        crashes += sum(len(host.sh(KILL_APPLICATIONS).split()) for host in recipe.hosts)
        return crashes >= MIN_CRASHES * recipe.replicas and time.monotonic() > end

    eventually(has_crashed_enough, TIMEOUT, "the application keeps being restarted", interval=0.5)
    show(f"{crashes} crashes, back after {wait_for_return(recipe):.0f} s")


def test_all_servers_return_after_a_power_cut(recipe, show):
    for _ in range(10 if isinstance(recipe, Sidecar) else 1):  # a sidecar could depend on the start order
        recipe.cut_power()
        show(f"back after {wait_for_return(recipe):.0f} s")


def test_site_outlives_the_server_of_its_orchestrator(recipe, show):
    """This test comes last, because the server stays down."""
    if not isinstance(recipe, Orchestrated):
        pytest.skip("the recipe has no orchestrator")
    before = servers(recipe)
    recipe.lose_server()
    visits = visits_during(recipe, partial(time.sleep, SERVER_OUTAGE))
    show(visits)
    assert set(visits) == {"ok"}
    assert servers(recipe) == before
    if len(recipe.hosts) > 1:
        assert get(recipe, host=1).status == 200
