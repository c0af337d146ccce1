"""A cookie with the name of a common parameter keeps working, with a warning."""

import pytest

from tests.support.site import Site

pytestmark = pytest.mark.haproxy

WARNS = {
    '[lb.backend.web]\npage_cookie = "page"': True,
    '[lb.haproxy]\nsticky_cookie = "page"': True,
    '[lb.backend.web]\npage_cookie = "gossip_page"': False,
}


def test_check_and_reload_warn_about_the_name_page(tmp_path_factory):
    file = tmp_path_factory.mktemp("lb") / "lb.toml"
    file.touch()
    with Site(tmp_path_factory.mktemp("site")) as site:
        balancer = site.new_balancer({"lb-config": None, "min-reload-interval": "100ms"})
        balancer.env["GOSSIP_LB_CONFIG"] = str(file)
        balancer.env["GOSSIP_BIND"] = balancer.address
        balancer.start("", None)
        for settings, warns in WARNS.items():
            file.write_text(settings)
            reload, check = balancer.command("reload"), balancer.command("check")
            assert reload.returncode == 0, reload
            assert ("PHP" in reload.stdout + reload.stderr) is warns, reload
            assert ("PHP" in check.stdout) is warns, check
