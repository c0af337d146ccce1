"""What a loaded site provides to the running load balancer."""

import pytest

from tests.integration.lb.site.site_harness import SHOP, rendered, settle, watching
from tests.support.certificates import issue


def test_only_backends_that_ask_for_it_eject_servers(host):
    site = host.generated('backend.a.eject = true\nbackend.b.balance = "first"', backends=("a", "b", "c"))
    assert site.eject_settings == {"a": True, "b": False, "c": False}


@pytest.mark.trio
async def test_new_certificate_changes_the_site_as_a_restart_would(host, autojump_clock):
    site = host.generated(host.https())
    async with watching(site.https):
        host.write("certs/shop.pem", issue(SHOP).combined)
        await settle()
    assert rendered(site.with_current_certificates()) == rendered(host.generated(host.https()))
    assert rendered(site.with_current_certificates()) != rendered(site)


def test_site_without_https_has_no_certificates_to_update(host):
    for site in (host.generated(), host.in_place()):
        assert site.with_current_certificates() == site
