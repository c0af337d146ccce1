"""Which frontend lines of the existing haproxy.cfg a start reports as lost."""

import pytest

from lb.daemon.startup import lost_frontends
from lb.site.load import prepare_site
from tests.integration.lb.site.site_harness import ADMIN, NOTHING, OWN, SHOP, TEMPLATE, on_disk, rendered

DENY = "http-request deny if { path -m beg /private }"
RESTRICTED_SOCKET = 'haproxy.global_lines = ["stats socket /run/stats level user"]'
HSTS = "http-after-response set-header Strict-Transport-Security max-age=60"


def with_lines(site, *lines: str):
    """Return the site's haproxy.cfg with more `lines` in its frontend."""
    return on_disk(
        rendered(site).replace(b"frontend http\n", "\n".join(("frontend http", *lines, "")).encode())
    )


@pytest.mark.parametrize(
    ("lines", "lost"),
    [
        ((), ()),
        ((DENY,), (f"frontend http: {DENY}",)),
        (("listen db", "bind :5432", "frontend http"), ("listen db: bind :5432",)),
        (("backend old", DENY, "frontend http"), ()),
        (("use_backend web if is_shop",), ("frontend http: use_backend web if is_shop",)),
        (("http-request set-var(txn.route_path) path if { path -m beg /% }",), ()),
    ],
)
def test_only_frontend_lines_that_the_settings_do_not_produce_are_lost(host, lines, lost):
    site = host.generated(routes={SHOP: "web"})
    assert lost_frontends(site, with_lines(site, *lines)) == lost


def test_lost_route_is_reported_without_the_lines_that_implement_it(host):
    found = on_disk(rendered(host.generated(routes={SHOP: "web"})))
    assert lost_frontends(host.generated(), found) == (
        "frontend http: default_backend no:route",
        f"route:{SHOP}: web",
    )


def test_route_that_was_a_rule_of_its_own_is_lost_only_if_it_is_gone(host):
    routes = {SHOP: "web", f"{ADMIN}/a": "web"}
    found = on_disk(rendered(host.generated(RESTRICTED_SOCKET, routes=routes)))
    assert lost_frontends(host.generated(routes=routes), found) == ()
    (lost,) = lost_frontends(host.generated(routes={SHOP: "web"}), found)
    assert ADMIN in lost


def test_rules_for_forwarded_headers_are_not_lost_if_proxies_are_listed(host):
    found = on_disk(rendered(host.generated()))
    assert lost_frontends(host.generated(trusted_proxies=("192.0.2.0/24",)), found) == ()


def test_https_lines_are_lost_only_if_https_is_turned_off(host):
    plain, secure = host.generated(), host.generated(host.https())
    assert lost_frontends(secure, with_lines(secure, HSTS, DENY)) == (f"frontend http: {DENY}",)
    assert lost_frontends(plain, with_lines(plain, HSTS)) == (f"frontend http: {HSTS}",)


def test_first_start_and_take_over_report_no_lines(host):
    site = host.generated(take_over=True)
    assert lost_frontends(site, NOTHING) == ()
    assert lost_frontends(site, on_disk(OWN.encode())) == ()


def test_operator_with_a_template_decides_about_the_lines(host):
    site = host.generated(template=host.write("template.j2", TEMPLATE))
    assert lost_frontends(site, with_lines(site, DENY)) == ()


def test_servers_of_a_listen_section_that_is_managed_in_place_are_not_lost(host):
    own = OWN.replace("\nbackend web", "\nlisten web")
    found = on_disk(rendered(host.from_plain_template(own=own), 8000))
    assert lost_frontends(prepare_site(host.settings(backends=("web",)), found), found) == ()
