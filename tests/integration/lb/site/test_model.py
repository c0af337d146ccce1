"""What a loaded site provides to the running load balancer."""

from lb.policy.traffic.inputs import Eject
from tests.integration.lb.site.site_harness import SHOP, rendered
from tests.support.certificates import issue


def test_backends_eject_only_dead_servers_by_default(host):
    settings = 'backend.a.eject = true\nbackend.b.balance = "first"\nbackend.d.eject = false'
    site = host.generated(settings, backends=("a", "b", "c", "d"))
    assert site.eject_settings == {"a": Eject.FAILING, "b": Eject.DEAD, "c": Eject.DEAD, "d": Eject.NEVER}


def test_new_certificate_changes_the_site_as_a_restart_would(host):
    site = host.generated(host.https())
    host.write("certs/shop.pem", issue(SHOP).combined)
    restarted = host.generated(host.https())
    assert rendered(site.with_certificates(restarted.certificates)) == rendered(restarted) != rendered(site)


def test_site_without_https_has_no_certificates_to_update(host):
    for site in (host.generated(), host.in_place()):
        assert site.with_certificates(None) == site
