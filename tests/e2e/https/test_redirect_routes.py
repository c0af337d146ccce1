"""A host that only redirects gets a certificate from the test's own Pebble, and leaves the status OK."""

import pytest

from tests.e2e.https.manual import SHOP
from tests.e2e.https.ordering_balancer import new_balancer, start_application
from tests.support.waiting import eventually

pytestmark = [
    pytest.mark.system,
    pytest.mark.needs("netns", "haproxy", "curl", "pebble", "pebble-challtestsrv"),
    pytest.mark.timeout(300),
]

WWW = f"www.{SHOP}"


def test_www_reaches_the_https_site_in_one_hop(new_host):
    balancer = new_balancer(new_host)
    balancer.configure([SHOP], f'"{WWW}" = "https://{SHOP}"\n')
    balancer.start()
    start_application(new_host, balancer)
    balancer.wait_until_served(SHOP, WWW)
    eventually(lambda: balancer.get(SHOP) == "200" and balancer.get_plain(SHOP).endswith("308"))
    curl = f"curl -sSL --cacert {balancer.authority.root} --connect-to ::{balancer.host.address}: -m 20"
    for scheme in ("http", "https"):
        output = "-o /dev/null -w '%{num_redirects} %{url_effective}'"
        assert balancer.host.sh(f"{curl} {output} '{scheme}://{WWW}/a?b'") == f"1 https://{SHOP}/a?b"
    eventually(lambda: balancer.command("status").startswith("OK"))
