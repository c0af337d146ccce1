"""Follows docs/howto/nomad.md and docs/howto/kubernetes.md on real clusters, under GETs and POSTs.

The tests of one cluster share a site, and the last one turns on HTTPS. With ``-s``, they print their counts.
"""

import ssl
from collections.abc import Iterator

import pytest

from tests.e2e.containers.authority import authority_on
from tests.e2e.containers.clusters.kubernetes import KubernetesSite
from tests.e2e.containers.clusters.node import Node, missing
from tests.e2e.containers.clusters.nomad import NomadSite
from tests.e2e.containers.clusters.site import BALANCERS, REPLICAS, Site
from tests.e2e.containers.engine import EngineError
from tests.e2e.containers.rig import NEEDS_RIG, docker_hosts
from tests.e2e.containers.swarm import RATE, wait_until
from tests.e2e.https.manual import SHOP
from tests.support.abilities import skip_or_fail
from tests.support.load import MAX_STALL, Http, Traffic

pytestmark = [
    pytest.mark.docker,
    pytest.mark.soak,
    NEEDS_RIG,
    pytest.mark.needs("curl", "gcc"),
    pytest.mark.timeout(1800),
]

GIVES_UP = "exceeded its progress deadline|Failed due to unhealthy allocations"


@pytest.fixture(scope="module", params=[NomadSite, KubernetesSite], ids=["nomad", "kubernetes"])
def site(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    kind = request.param
    if reason := missing(*kind.programs):
        skip_or_fail(reason, request.config)
    images = request.getfixturevalue("images")
    with docker_hosts(*kind.node_numbers, kind=Node) as rig:
        made = kind(rig, tmp_path_factory.mktemp("home"))
        made.start_cluster()
        made.prepare(images)
        made.start()
        made.wait_for_rotation()
        yield made


def test_commands_that_check_the_site_succeed(site: Site) -> None:
    *_, check = site.blocks("Start the site")
    wait_until(lambda: "OK" in site.type(check), lambda: site.type(check))


def test_scaling_and_a_stopped_server_fail_no_request(site: Site) -> None:
    with site.load("scaling and a stopped server") as load:
        site.scale(REPLICAS + 1)
        site.scale(REPLICAS)
        site.stop_server(min(site.servers()))
        site.wait_for_rotation()
    assert not load.failures, load


def test_load_balancers_keep_their_clients_while_gossip_lb_is_down(site: Site) -> None:
    if not isinstance(site, KubernetesSite):
        pytest.skip("only Kubernetes routes clients by a load balancer's probe")

    def control_gossip_lb(option: str) -> None:
        for pod in site.pod_nodes("haproxy"):
            site.type(f"kubectl exec {pod} -- s6-svc {option} /run/service/agent")

    with site.load("without gossip-lb") as load:
        control_gossip_lb("-wd -dk")
        load.wait_for(2 * RATE * 12)  # as long as six readiness probes
        control_gossip_lb("-wU -u")
    assert not load.failures, load


def test_update_to_an_image_of_root_fails_no_request(site: Site) -> None:
    site.edit("USER .*", "USER root", "shop/Dockerfile")
    with site.load("update") as load:
        site.update("2")
    assert not load.failures, load


@pytest.mark.parametrize("fault", ["crash", "never-listens", "status-500"])
def test_unhealthy_release_stops_at_its_first_replica_and_fails_no_request(site: Site, fault: str) -> None:
    with site.load(fault) as load:
        with site.short_deadline(), pytest.raises(EngineError, match=GIVES_UP):
            site.update(fault, fault)
        started = site.replicas_of_failed_update()
        site.roll_back(site.release)
    assert started == 1
    assert not load.failures, load


def test_release_that_passes_only_its_health_check_is_drained_at_its_first_replica(site: Site) -> None:
    with site.load("passes only /healthz") as load:
        with site.short_deadline(), pytest.raises(EngineError, match=GIVES_UP):
            site.update("errors", "errors")
        started = site.replicas_of_failed_update()
        wait_until(lambda: not any(each.problem for each in load.wait_for(10 * RATE)), "the errors end")
        site.roll_back(site.release)
    assert started == 1
    assert set(load.problems) == {"500"}


def test_rollout_of_the_load_balancers_finishes_requests_of_20_seconds(site: Site) -> None:
    site.prepare_for_long_requests()
    old = site.balancers()
    slow = Traffic("slow", 1, Http(path="/slow", port=80))
    with site.load("load balancers", slow, max_stall=20 + MAX_STALL) as load:
        site.replace_balancers()
        wait_until(lambda: not old & site.balancers(), "the old load balancers have stopped")
    assert load.slowest >= 20
    assert not load.failures, load


@pytest.mark.needs("pebble", "pebble-challtestsrv")
def test_replaced_load_balancers_serve_https_without_a_new_order(site: Site, tmp_path) -> None:
    with authority_on(site.rig, tmp_path / "pebble") as authority:
        site.turn_on_https()
        wait_until(lambda: authority.issued == BALANCERS, "each load balancer has its certificate")
        for address in site.addresses:
            curl = f"curl -fsL --cacert {authority.root} --connect-to ::{address}: -H 'Connection: close'"
            requests = f"{curl} -w '%{{url_effective}}' 'http://{SHOP}/?[1-20]'"
            wait_until(lambda each=requests: site.type(each).count("https://") == 20, requests)
        old, orders = site.balancers(), authority.requests("/order-plz")
        assert orders >= BALANCERS

        tls = ssl.create_default_context(cafile=authority.root)
        with site.load("load balancers with HTTPS", port=443, tls=tls) as load:
            site.replace_balancers()
        assert not old & site.balancers()
        assert (authority.issued, authority.requests("/order-plz")) == (BALANCERS, orders)
    assert not load.failures, load
