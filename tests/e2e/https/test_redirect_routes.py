"""A host that only redirects gets a certificate from the test's own Pebble, and leaves the status OK."""

from tests.e2e.https import test_automatic
from tests.e2e.https.manual import SHOP
from tests.support.waiting import eventually

pytestmark = test_automatic.pytestmark

WWW = f"www.{SHOP}"


def test_www_reaches_the_https_site_in_one_hop(new_host):
    balancer = test_automatic.new_balancer(new_host)
    balancer.configure([SHOP], f'"{WWW}" = "https://{SHOP}"\n')
    balancer.start()
    test_automatic.start_application(new_host, balancer)
    balancer.wait_until_served(SHOP, WWW)
    eventually(lambda: balancer.get(SHOP) == "200" and balancer.get_plain(SHOP).endswith("308"))
    curl = f"curl -sSL --cacert {balancer.authority.root} --connect-to ::{balancer.host.address}: -m 20"
    for scheme in ("http", "https"):
        output = "-o /dev/null -w '%{num_redirects} %{url_effective}'"
        assert balancer.host.sh(f"{curl} {output} '{scheme}://{WWW}/a?b'") == f"1 https://{SHOP}/a?b"
    eventually(lambda: balancer.command("status").startswith("OK"))
