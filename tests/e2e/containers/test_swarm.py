"""Changes and breaks the site of docs/howto/swarm.md under GETs and POSTs. Each test logs its figures.

The stack `dns` runs the same application on the same hosts without gossip, and gets the same treatment.
"""

import json
import logging
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from datetime import datetime

import pytest

from tests.e2e.containers.engine import EngineError, Images
from tests.e2e.containers.rig import NEEDS_RIG, DockerHost
from tests.e2e.containers.swarm import (
    APPLICATION,
    PAGE,
    RATE,
    SwarmSite,
    prepared_site,
    wait_until,
)
from tests.e2e.https.manual import blocks
from tests.support.load import MAX_STALL, REQUEST_TIMEOUT, Load

pytestmark = [pytest.mark.docker, NEEDS_RIG, pytest.mark.soak, pytest.mark.timeout(1800)]
log = logging.getLogger(__name__)

DNS_PORT = 81
OUTAGE = 180
"""Seconds without any load balancer."""
BOOT_GAP = 10
"""Seconds between the starts of two hosts."""
MERGE_TIME = 30
"""Seconds from the start of the last task within which there must be one cluster."""
POSTS_IN_FLIGHT = 3
"""At any time, in the whole site. Chance decides how many of them are on a given host."""


@pytest.fixture(scope="module")
def site(images: Images, compose_v2: str, tmp_path_factory: pytest.TempPathFactory) -> Iterator[SwarmSite]:
    """A site that has run under Compose before, and has kept its load balancer's volume."""
    with prepared_site(images, tmp_path_factory.mktemp("home"), compose_v2) as made:
        made.move_from_compose()
        made.docker("stack", "deploy", "--resolve-image=never", "-c", str(APPLICATION / "dns.yaml"), "dns")
        yield made


@contextmanager
def compared(
    site: SwarmSite, name: str, only: DockerHost | None = None, max_stall: float = MAX_STALL
) -> Iterator[tuple[Load, Load]]:
    """Wait until both stacks serve, and send the same requests to both. The DNS site may stall."""
    site.wait_for_rotation()
    site.wait_for_tasks("dns_web", 3)
    wait_until(lambda: site.is_served_by(set(site.containers("dns_web")), DNS_PORT), "the DNS site serves")
    began = time.monotonic()
    with site.load(only=only, max_stall=max_stall) as ours, site.load(DNS_PORT, only, REQUEST_TIMEOUT) as dns:
        yield ours, dns
    log.info("%s (%.0f s): gossip %s; DNS %s", name, time.monotonic() - began, ours, dns)


def update(site: SwarmSite, service: str, *flags: str) -> None:
    site.docker("service", "update", "--detach", "--no-resolve-image", *flags, service)


def spread(site: SwarmSite) -> None:
    """Give each host one web task of each stack. Swarm does not move tasks to a host that has returned."""
    for service in ("shop_web", "dns_web"):
        site.wait_for_tasks(service, 3)
        if len(set(site.containers(service).values())) < 3:
            for count in (1, 3):
                update(site, service, f"--replicas={count}")
                site.wait_for_tasks(service, count)


def wait_for_nodes(site: SwarmSite) -> None:
    listing = ("node", "ls", "--format={{.Status}}")
    wait_until(lambda: site.docker(*listing).split() == ["Ready"] * 3, "all hosts are in the swarm")


def test_scaling_loses_nothing(site: SwarmSite) -> None:
    balancers = site.containers("shop_haproxy")
    with compared(site, "scaling 3, 9, 3") as (ours, _):
        for count in (9, 3):
            update(site, "dns_web", f"--replicas={count}")
            site.scale(count)
            site.wait_for_tasks("dns_web", count)
    assert not ours.failures
    assert site.containers("shop_haproxy") == balancers


def test_power_loss_of_a_web_host_fails_no_more_requests_than_with_dns(site: SwarmSite) -> None:
    spread(site)
    host = site.rig.hosts[2]
    with compared(site, "power loss", max_stall=REQUEST_TIMEOUT) as (ours, dns):
        host.power_off()
        site.wait_for_rotation()
    host.power_on()
    wait_for_nodes(site)
    assert len(ours.failures) <= max(len(dns.failures), POSTS_IN_FLIGHT)


def test_good_update_loses_nothing(site: SwarmSite) -> None:
    site.append("shop/Dockerfile", "ENV RELEASE=2\n")
    with compared(site, "good update") as (ours, _):
        old = site.containers("shop_web")
        update(site, "dns_web", "--env-add=RELEASE=2")
        site.type(*blocks(PAGE, "Update"))
        site.wait_for_update("dns_web")
        site.wait_for_rotation()
    assert not ours.failures
    assert old.keys().isdisjoint(site.containers("shop_web"))
    assert "shop:2" in site.type("cat stack.env")


def test_node_drain_loses_nothing(site: SwarmSite) -> None:
    spread(site)
    host = site.rig.hosts[2]
    with compared(site, "node drain") as (ours, _):
        site.update_node(blocks(PAGE, "Scale")[0])
        wait_until(lambda: not host.docker("ps", "-q"), "the host is empty")
        site.wait_for_rotation()
    site.update_node(f"docker node update --availability=active {host.name}")
    assert not ours.failures


@pytest.mark.parametrize("fault", ["crash", "never-listens", "errors"])
def test_broken_release_is_rolled_back(site: SwarmSite, fault: str) -> None:
    site.append("shop/Dockerfile", f"ENV FAULT={fault}\n")
    (commands,) = blocks(PAGE, "Update")
    with compared(site, f"release with {fault}") as (ours, _):
        old = site.containers("shop_web")
        update(site, "dns_web", f"--env-add=FAULT={fault}")
        with pytest.raises(EngineError):
            site.type(commands.replace("shop:2", f"shop:{fault}"))
        state, dns_state = site.wait_for_update("shop_web"), site.wait_for_update("dns_web")
        site.wait_for_rotation()
    log.info("the update ended as %s; with DNS as %s", state, dns_state)
    site.append("shop/Dockerfile", "ENV FAULT=\n")
    update(site, "dns_web", "--env-rm=FAULT")
    assert state == "rollback_completed"
    assert site.containers("shop_web") == old
    assert fault not in site.type("cat stack.env")
    assert set(ours.problems) == ({"500"} if fault == "errors" else set())


def test_one_balancer_loses_nothing_while_the_other_is_replaced(site: SwarmSite) -> None:
    kept, replaced = site.balancers
    with compared(site, "the other load balancer is replaced", only=kept) as (ours, _):
        replaced.sh("docker stop $(docker ps -q -f name=_haproxy)")
        site.wait_for_rotation()
    assert not ours.failures


def test_haproxy_keeps_serving_while_gossip_lb_cannot_start(site: SwarmSite) -> None:
    site.wait_for_rotation()
    balancers, host = site.containers("shop_haproxy"), site.balancers[0]
    with site.load(only=host) as load:
        host.sh("echo typo >>/srv/lb/lb.toml")
        host.sh("docker exec $(docker ps -q -f name=shop_haproxy) s6-svc -k /run/service/agent")
        load.wait_for(2 * RATE * 30)  # as long as six health checks
        host.sh("sed -i /typo/d /srv/lb/lb.toml")
    assert not load.failures
    assert site.containers("shop_haproxy") == balancers


def test_web_tasks_outlive_an_outage_of_all_balancers(site: SwarmSite) -> None:
    site.wait_for_rotation()
    tasks = site.containers("shop_web")
    for host in site.balancers:
        site.update_node(f"docker node update --label-rm=balancer {host.name}")
    site.wait_for_tasks("shop_haproxy", 0)
    time.sleep(OUTAGE)
    for host in site.balancers:
        site.update_node(f"docker node update --label-add=balancer=true {host.name}")
    site.wait_for_rotation()
    assert site.containers("shop_web") == tasks


def is_one_cluster(site: SwarmSite) -> bool:
    """Return whether all five tasks run, and each sees all of them as alive."""
    tasks = site.containers("shop_")

    def query(task: str, *command: str) -> dict:
        return json.loads(tasks[task].docker("exec", task, "gossip", *command, "-format=json"))

    names = {query(task, "info")["agent"]["name"] for task in tasks}

    def sees_all(task: str) -> bool:
        return {member["name"] for member in query(task, "members", "-status=alive")["members"]} >= names

    return len(names) == 5 and all(map(sees_all, tasks))


@pytest.mark.parametrize("order", ["123", "321", "231", "312", "213"])
def test_one_cluster_forms_after_all_hosts_lose_power(site: SwarmSite, order: str) -> None:
    site.rig.on_all_hosts(DockerHost.power_off)
    with ThreadPoolExecutor() as pool:  # Docker's start waits for a second manager
        boots = []
        for number in order:
            time.sleep(BOOT_GAP if boots else 0)
            boots.append(pool.submit(site.rig.hosts[int(number) - 1].power_on))
        for boot in boots:
            boot.result()
    wait_until(lambda: is_one_cluster(site), lambda: site.docker("stack", "ps", "--no-trunc", "shop"))
    merged = time.time()
    tasks = site.containers("shop_")
    starts = [host.docker("inspect", "-f", "{{.State.StartedAt}}", name) for name, host in tasks.items()]
    seconds = merged - max(map(datetime.fromisoformat, starts)).timestamp()
    log.info("boot order %s: one cluster at most %.1f s after the last task's start", order, seconds)
    site.wait_for_rotation()
    assert seconds < MERGE_TIME
