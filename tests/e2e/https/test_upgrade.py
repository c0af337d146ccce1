"""A site with automatic certificates is upgraded from the last release, one load balancer at a time."""

import shlex

import pytest

from tests.compat.versions import program_of
from tests.e2e.https.authority import Authority
from tests.e2e.https.manual import API, SHOP
from tests.e2e.https.ordering_balancer import Balancer, start_application
from tests.support.releases import LAST_RELEASE
from tests.support.waiting import eventually

pytestmark = [
    pytest.mark.system,
    pytest.mark.needs("history", "netns", "haproxy", "curl", "pebble", "pebble-challtestsrv"),
    pytest.mark.timeout(300),
]

NEW = "new.example.com"


def test_upgrade_orders_nothing_keeps_the_redirect_and_renews_next_to_the_last_release(new_host, tmp_path):
    program = program_of(LAST_RELEASE, tmp_path / "old", "lb")
    (tmp_path / "gossip-lb").write_text(f'#!/bin/sh\nexec {shlex.join(program)} "$@"\n')
    (tmp_path / "gossip-lb").chmod(0o755)
    hosts = [new_host("lb-1"), new_host("lb-2")]
    authority, current_path = Authority(new_host("pebble"), hosts[0].address), hosts[0].env["PATH"]
    upgraded, old = balancers = [Balancer(host, authority, ["localhost"]) for host in hosts]
    join = f"--retry-join {hosts[0].address} --retry-join {hosts[1].address} --retry-interval 1s"

    def route(balancer: Balancer, *names: str) -> None:
        balancer.configure(names)
        balancer.command("reload")

    def wait_for_redirect(balancer: Balancer, name: str) -> None:
        eventually(lambda: balancer.get_plain(name).endswith("308"), what=lambda: upgraded.problems())

    for balancer in balancers:
        balancer.host.env["PATH"] = f"{tmp_path}:{current_path}"
        balancer.start(join)
    start_application(new_host, upgraded)
    eventually(lambda: all(host.sh("gossip members").count("alive") == 3 for host in hosts), interval=0.5)
    for balancer in balancers:
        route(balancer, SHOP)
        eventually(lambda balancer=balancer: balancer.get(SHOP) == "200")
    wait_for_redirect(upgraded, SHOP)
    authority.behave(hang_after="/finalize-order/")
    route(upgraded, SHOP, API)
    eventually(lambda: "hanging" in authority.host.log("gateway"))
    assert authority.requests("/order-plz") == 3

    options = f"-sS --cacert {authority.root} --connect-to ::{hosts[0].address}: --rate 20/s -o /dev/null"
    for scheme in ("http", "https"):
        requests = f"--http1.1 -H Connection:close '{scheme}://{SHOP}/?[1-6000]'"
        (old.host.directory / f"{scheme}.log").touch()
        old.host.start(scheme, f"stdbuf -oL curl {options} -w '%{{http_code}}\\n' {requests}")
        eventually(lambda scheme=scheme: old.host.log(scheme))
    upgraded.kill()
    authority.behave()
    upgraded.host.env["PATH"] = current_path
    upgraded.start(join).wait_until_served(API)
    assert (authority.requests("/order-plz"), authority.issued) == (3, 3)

    route(old, SHOP, API)  # each version answers the challenges of the other
    old.wait_until_served(API)
    for balancer in balancers:  # each version learns that the other has its certificate
        wait_for_redirect(balancer, API)
    authority.resolve(NEW, hosts[1].address)
    route(upgraded, SHOP, API, NEW)
    upgraded.wait_until_served(NEW)
    assert authority.issued == 5

    for balancer, name in ((upgraded, NEW), (old, SHOP)):  # again, the other version gets the challenge
        serial = balancer.serial(name)
        balancer.restart_with_renewal_due(name, join)
        eventually(lambda each=balancer, name=name, serial=serial: each.serial(name) != serial, 120)
    assert authority.issued == 7
    assert [set(old.host.log(scheme).split()) for scheme in ("http", "https")] == [{"308"}, {"200"}]
