"""Renewals under load close no WebSocket or event stream, and fail no request.

A reload would close the streams at once, because ``hard_stop_after`` is short.
"""

import os
import shlex
import signal
import socket
import ssl
import sys
from contextlib import contextmanager
from functools import partial
from pathlib import Path

import pytest

from tests.applications import busy_server
from tests.compat.versions import program_of
from tests.e2e.busy.streams import Streams
from tests.e2e.departures.grid import haproxy_folder
from tests.e2e.https import crashing_balancer
from tests.e2e.https.authority import Authority
from tests.e2e.https.manual import API, SHOP
from tests.e2e.https.ordering_balancer import Balancer
from tests.support.certificates import client_context, issue
from tests.support.isolation import network_namespace
from tests.support.load import Http, Load, Traffic
from tests.support.releases import LAST_RELEASE
from tests.support.site import APPLICATION_PORT, BALANCER, TIMEOUT
from tests.support.waiting import eventually

pytestmark = [pytest.mark.soak, pytest.mark.haproxy, pytest.mark.timeout(900)]

RENEWALS, STREAMS, PORT = 20, 2000, 8443
CRASHING = (sys.executable, "-P", crashing_balancer.__file__)
TIMEOUTS = '[lb.haproxy]\nhard_stop_after = "1s"\ntimeout_http_keep_alive = "1h"\n'
"""With the default keep-alive timeout, a stalled client may send a POST while its connection expires."""
HTTPS = f'[lb.https]\ncertificates = "{{folder}}/certificates"\nlisten = ["{{address}}:{PORT}"]\n'


@pytest.fixture(autouse=True, params=["2.6", "3.0", "3.4"])
def haproxy_version(request, monkeypatch):
    """Use this version of HAProxy. 2.6 stands for the distribution's version."""
    folder = haproxy_folder(request.param)
    if request.param != "2.6" and not folder.exists():
        pytest.skip(f"run 'make .haproxy/{request.param}/haproxy'")
    monkeypatch.setenv("PATH", f"{folder}:{os.environ['PATH']}")


def handshake(address, port, tls, name):
    with tls.wrap_socket(socket.create_connection((address, port), TIMEOUT), server_hostname=name) as secured:
        return secured.getpeercert(binary_form=True)


@contextmanager
def undisturbed_clients(address, port, tls, count=STREAMS):
    methods = {"GET": False, "POST": True}
    traffic = [
        Traffic(method, 5, Http(method, port=port, tls=tls, keep_alive=keep_alive))
        for method, keep_alive in methods.items()
    ]
    with Streams(address, port, count, tls) as streams, Load([address], traffic) as load:
        yield
        load.wait_for(30)
        assert streams.count_closed() == 0
    assert not load.failures, load


class Shop:
    """A site with two certificates, whose files an operator replaces."""

    def __init__(self, site, program):
        self.balancer = site.new_balancer({"backend": "web"}, program)
        (self.balancer.folder / "certificates").mkdir()
        self.issued = {}
        self.renew(API, SHOP)
        self.balancer.start(TIMEOUTS + HTTPS, None)
        host = site.add_host(application=None)
        host.serve(*busy_server.command(host.address, APPLICATION_PORT))
        site.wait_until_idle()
        self.wait_until_served()

    def clients(self):
        return undisturbed_clients(self.balancer.address, PORT, client_context())

    def renew(self, *names):
        self.install({name: issue(name) for name in names})

    def install(self, issued):
        self.issued = self.issued | issued
        for name, each in issued.items():
            (self.balancer.folder / f"certificates/{name}.pem").write_bytes(each.combined)

    def crash_during_renewal(self, step):
        (self.balancer.folder / crashing_balancer.TRIGGER).write_text(step)
        self.renew(API, SHOP)
        assert self.balancer.daemon.wait(TIMEOUT) == -signal.SIGKILL

    def is_served(self):
        endpoint = self.balancer.address, PORT, client_context()
        return all(handshake(*endpoint, name) == each.der for name, each in self.issued.items())

    def wait_until_served(self):
        eventually(self.is_served, what=self.balancer.log)
        assert all(self.is_served() for _ in range(5))
        eventually(lambda: "runs the desired configuration" in self.balancer.status(), what=self.balancer.log)


def test_replaced_files_close_no_stream_even_after_a_crash_at_each_step(site):
    shop = Shop(site, CRASHING)
    with shop.clients():
        for _ in range(RENEWALS):
            shop.renew(API, SHOP)
            shop.wait_until_served()
        for step in crashing_balancer.STEPS:
            shop.crash_during_renewal(step)
            shop.balancer.start_daemon()
            shop.wait_until_served()


@pytest.mark.parametrize("restored", [(API,), (API, SHOP)], ids=["one", "both"])
def test_old_files_that_return_after_half_a_renewal_are_served(site, restored):
    shop = Shop(site, CRASHING)
    old = shop.issued
    shop.crash_during_renewal("commit")
    shop.install({name: old[name] for name in restored})
    shop.balancer.start_daemon()
    shop.wait_until_served()


def test_restarted_haproxy_has_the_renewed_certificate_and_takes_the_next(site):
    shop = Shop(site, BALANCER)
    shop.renew(SHOP)
    shop.wait_until_served()
    shop.balancer.command("freeze")  # so gossip-lb does not compare the new worker before the next renewal
    shop.balancer.kill_haproxy()
    eventually(shop.balancer.in_rotation, what=shop.balancer.log)
    assert shop.is_served()
    with shop.clients():
        shop.renew(SHOP)
        eventually(lambda: shop.balancer.log().count("certificate renewed") == 2)
        shop.balancer.command("unfreeze")
        shop.wait_until_served()


@pytest.mark.needs("history")
def test_renewals_during_and_after_an_upgrade_are_served(site, tmp_path):
    shop = Shop(site, program_of(LAST_RELEASE, tmp_path / "old", "lb"))
    shop.balancer.program = BALANCER
    shop.balancer.kill_daemon()
    shop.renew(SHOP)
    shop.balancer.start_daemon()
    shop.wait_until_served()
    with shop.clients():
        shop.renew(API, SHOP)
        shop.wait_until_served()


@pytest.mark.timeout(1800)
@pytest.mark.needs("netns", "curl", "pebble", "pebble-challtestsrv")
def test_ordered_certificates_close_no_stream_at_two_balancers(new_host):
    first, second, web = map(new_host, ("lb-1", "lb-2", "web-1"))
    authority = Authority(new_host("pebble"), first.address)
    join = f"--retry-join {first.address} --retry-interval 1s"
    web.start("web", shlex.join(busy_server.command(web.address, APPLICATION_PORT)))
    web.start("agent", f"gossip agent --bind {web.address} {join} --service web={APPLICATION_PORT}")
    busy, other = (Balancer(host, authority, more=TIMEOUTS).start(join) for host in (first, second))
    for balancer in (busy, other):
        eventually(lambda each=balancer: each.get_plain(SHOP).endswith("308"), 120, interval=0.5)
        eventually(lambda each=balancer: each.get(SHOP) == "200")
    tls = ssl.create_default_context(cafile=authority.root)

    def renew(balancer):
        served = partial(handshake, balancer.host.address, 443, tls, SHOP)
        old = served()
        balancer.restart_with_renewal_due(SHOP, join)
        eventually(lambda: served() != old, 120, lambda: balancer.host.log("gossip-lb"), interval=0.5)
        assert old not in [served() for _ in range(5)]

    with (
        network_namespace(Path("/run/netns", web.namespace)),
        undisturbed_clients(first.address, 443, tls),
        undisturbed_clients(second.address, 443, tls, 20),
    ):
        renew(other)
        for _ in range(RENEWALS):
            renew(busy)
