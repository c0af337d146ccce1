"""Each guarantee in deploy/README.md, with each recipe. The tests of one recipe share a site."""

import time
from collections import Counter
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from functools import partial

import pytest

from tests.e2e.containers.clusters.node import missing
from tests.e2e.containers.engine import EngineError
from tests.e2e.containers.guarantees.recipes import RECIPES, Cluster, Recipe, Sidecar, Swarm
from tests.e2e.containers.rig import NEEDS_RIG, DockerHost, docker_hosts
from tests.e2e.containers.shop.app import DATABASE_OUTAGE
from tests.e2e.containers.swarm import wait_until
from tests.e2e.containers.visitors import MAX_FILE_DELAY, Response, Visitor
from tests.e2e.https.manual import SHOP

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


@pytest.fixture(scope="module", params=RECIPES, ids=lambda kind: kind.__name__.lower())
def recipe(request, images, compose_v2, tmp_path_factory) -> Iterator[Recipe]:
    kind = request.param
    if kind.programs and (reason := missing(*kind.programs)):
        pytest.skip(reason)
    with docker_hosts(*kind.host_numbers, kind=kind.host_kind) as rig:
        made = kind(rig, tmp_path_factory.mktemp("home"), images, compose_v2)
        made.start()
        wait_for_all_servers(made)
        yield made


def get(recipe: Recipe, path: str = "/", host: int = 0) -> Response:
    with recipe.rig.on_switch():
        return Visitor((recipe.rig.hosts[host].address, 80), SHOP).request(path)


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


def visit(recipe: Recipe) -> str:
    """Load a page and a late script, send a POST of 7 s, and return what went wrong or "ok"."""
    visitor = Visitor((recipe.rig.hosts[0].address, 80), SHOP)
    with recipe.rig.on_switch():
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
    assert get(recipe).headers["X-Client"] == recipe.rig.gateway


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
    host = recipe.rig.hosts[0]
    host.sh(f"mv {recipe.settings} {recipe.settings}.away")
    try:
        with suppress(EngineError):  # Nomad and Kubernetes reject the change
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
    host = recipe.rig.hosts[1]
    with recipe.rig.on_switch(), ThreadPoolExecutor(100) as pool:
        posts = []
        for number in range(40):
            posts.append(pool.submit(Visitor((host.address, 80)).request, "/report.json", "a=b"))
            if number == 10:
                pool.submit(recipe.site.docker, "node", "update", "--availability=drain", host.name)
            time.sleep(0.25)
    wait_until(lambda: not host.docker("ps", "-q"), "the host is empty")
    recipe.site.docker("node", "update", "--availability=active", host.name)
    recipe.site.wait_for_rotation()
    statuses = [each.result().status for each in posts]
    assert {status for status in statuses if "Refused" not in str(status)} == {200}, statuses


def test_all_servers_return_after_a_power_cut(recipe):
    if isinstance(recipe, Cluster):
        pytest.skip("a node of the rig keeps no state")
    for _ in range(10 if isinstance(recipe, Sidecar) else 1):  # a sidecar could depend on the start order
        recipe.rig.on_all_hosts(DockerHost.power_off)
        recipe.rig.on_all_hosts(DockerHost.power_on)
        # The last haproxy.cfg may still be right, so requests alone do not show that the agents are back.
        members = "docker exec $(docker ps -qf name=haproxy) gossip members -status alive"
        wait_until(lambda each=members: recipe.type(each).count("svc.web") == recipe.replicas, members)
        wait_for_all_servers(recipe)


def test_site_outlives_the_server_of_its_orchestrator(recipe, show):
    """This test comes last, because the server stays down."""
    if not isinstance(recipe, Cluster):
        pytest.skip("the recipe has no separate server")
    before = servers(recipe)
    recipe.rig.hosts[0].kill(recipe.server)
    visits = visits_during(recipe, partial(time.sleep, SERVER_OUTAGE))
    show(visits)
    assert set(visits) == {"ok"}
    assert servers(recipe) == before
    assert get(recipe, host=-1).status == 200
