"""The manual's recipes work as printed."""

import gzip

import pytest

from lb.haproxy.api.blocking_socket import send_command
from tests.e2e.https.manual import HAPROXY, blocks
from tests.integration.lb.haproxy.configured_site import PAGE, WAITING_AND_STICKY, ConfiguredSite
from tests.support.real_haproxy import HOST
from tests.support.waiting import TIMEOUT, eventually

pytestmark = pytest.mark.haproxy


@pytest.fixture
def site(tmp_path):
    with ConfiguredSite(tmp_path) as site:
        yield site


PROXY = f"{HOST}7"


def start(site, heading, *, has_https):
    https = site.https("other.example") if has_https else {}
    site.start(blocks(HAPROXY, heading)[0], TRUSTED_PROXIES=PROXY, **https, **WAITING_AND_STICKY)


def status(site, forwarded_for, source=PROXY):
    return site.get("/", f"X-Forwarded-For: {forwarded_for}", source=source).status


@pytest.mark.parametrize("has_https", [False, True])
def test_address_list_believes_only_what_a_trusted_proxy_has_added(site, has_https):
    start(site, "Restrict addresses", has_https=has_https)
    assert status(site, "198.51.100.1, 192.0.2.1") == status(site, "2001:db8::1") == 200
    assert status(site, "192.0.2.1, 198.51.100.1") == status(site, "192.0.2.1, unknown") == 403
    assert status(site, "192.0.2.1", source=HOST) == 403


def test_rate_limit_counts_each_client(site):
    start(site, "Limit the request rate", has_https=True)
    assert [status(site, f"10.0.0.{n}, 192.0.2.1") for n in range(101)] == [200] * 100 + [429]
    counts = send_command(site.directory / "a", "show table web", TIMEOUT)
    assert (
        "http_req_rate(60000)=100" in counts
    )  # if rejections counted, a busy client would never get back in
    assert status(site, "192.0.2.2") == 200
    assert [status(site, f"192.0.2.{n}", source=HOST) for n in range(101)] == [200] * 100 + [429]


def test_compression(site):
    start(site, "Compress responses", has_https=False)
    assert gzip.decompress(site.get("/", "Accept-Encoding: gzip").body) == site.get("/").body == PAGE


def test_access_log_has_the_host_and_no_port_probe(site):
    site.start(blocks("howto/operate-haproxy.md", "Turn on the access log")[0])
    site.get("/a")
    eventually(lambda: 'example.com "GET /a HTTP/1.1"' in site.log.read_text())
    assert "BADREQ" not in site.log.read_text()  # `start` has probed the port
