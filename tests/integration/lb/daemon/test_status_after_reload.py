"""After a reload, a load balancer shows what it would show after a start with the same settings.

One reload changes all live settings, and a second one changes them back. A new live setting needs a value.
"""

import re

import pytest

from gossip.settings.setting import live_settings
from lb.haproxy.render.renderer import default_template
from lb.settings.config import LbConfig
from tests.integration.lb.daemon.daemon_harness import request, second_site
from tests.integration.lb.run_harness import Balanced, balancing
from tests.integration.lb.site.site_harness import SKIP_SYSTEM_CAS, Host
from tests.support.certificates import issue
from tests.support.real_haproxy import HOST, HAProxySite, free_port, web_servers
from tests.support.strict_authority import strict_authority
from tests.support.waiting import Retry

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]

HISTORY = {"since", "failing_since", "changes", "server_events"}
"""Fields of the status that say when something happened."""
KEY = "k" * 44
OLD = {
    "routes": {"*.old.example": "old", "*": "web"},
    "haproxy": {"global_lines": [SKIP_SYSTEM_CAS]},
    "acme_eab_kid": "old",
    "acme_eab_key": KEY,
}


def new_settings(files: Host, authority) -> dict[str, object]:
    """Return the settings, with ports of their own. The routes have no host that could start an order."""
    return {
        "template": files.write("template", default_template().replace("retries 3", "retries 2")),
        "listen": (f"{HOST}:{free_port()}",),
        "stats_bind": f"{HOST}:{free_port()}",
        "stats_auth": "ann:secret",
        "health_check": "/up",
        "health_check_interval": "300ms",
        "error_page_503": files.write("503.html", "Sorry"),
        "wait_for_server": "7s",
        "proxy_protocol_from": ("192.0.2.0/24",),
        "trusted_proxies": ("198.51.100.0/24",),
        "max_unavailable": "3",
        "on_foreign_edit": "hold",
        "mode": "reload",
        "min_reload_interval": 0.05,
        "max_old_workers": 17,
        "max_old_workers_wait": 1,
        "reconcile_interval": 17,
        "backends": ("web", "new"),
        "routes": {"*.new.example": "new", "*.shop.example": "web"},
        "acme_email": "ops@shop.example.com",
        "acme_directory": authority.url,
        "acme_ca_file": str(authority.ca_file),
        "acme_eab_kid": "new",
        "acme_eab_key_file": files.write("eab.key", KEY),
        "https": {"certificates": str(files.directory / "certs"), "listen": f"{HOST}:{free_port()}"},
        "backend": {"new": {"maintenance": True}, "web": {"eject": True}},
        "haproxy": {"global_lines": [SKIP_SYSTEM_CAS], "balance": "leastconn"},
    }


def without_history(value):
    if isinstance(value, dict):
        return {key: without_history(each) for key, each in value.items() if key not in HISTORY}
    return list(map(without_history, value)) if isinstance(value, list) else value


def config_lines(site: HAProxySite) -> list[str]:
    """Return haproxy.cfg without the directory, the ports and the hashes of this load balancer."""
    own = (
        rf"{re.escape(str(site.directory))}|(?<=bind ){re.escape(HOST)}:\d+|:\d+(?=%\[pathq)|[0-9a-f]{{16,}}"
    )
    return re.sub(own, "", site.config.read_text()).splitlines()


async def shown(scene: Balanced) -> dict[str, object]:
    """Return the status, the gauges and haproxy.cfg. Raise `AssertionError` while they still change."""
    status = without_history(await request(scene.site))
    assert (status["phase"], status["problem"]) == ("observing", "")
    assert [each["haproxy"] for each in status["servers"]] == ["UP", "UP"]
    families = await scene.balancer._control_plane.section.collect()
    gauges = {each.name: each.samples for each in families if each.kind == "gauge"}
    assert gauges["gossip_lb_drift"] == gauges["gossip_lb_config_drift"] == {"": 0}
    assert len(set(status.pop("digests").values())) == 1  # they depend on the ports and the directory
    policy = scene.balancer._controller.decisions.config
    return {
        **status,
        **gauges,
        "file": config_lines(scene.site),
        "digests for peers": scene.balancer._control_plane.drift._own,
        "waits": policy.waits,
        "max_unavailable": policy.max_unavailable,
    }


async def assert_alike(reloaded: Balanced, started: Balanced) -> dict[str, object]:
    """Wait until both load balancers show the same, and return that."""
    async for attempt in Retry():
        with attempt:
            expected = await shown(started)
            assert await shown(reloaded) == expected
    return expected


async def test_status_after_a_reload_equals_the_status_after_a_start(site, tmp_path, monkeypatch):
    monkeypatch.setenv("no_proxy", "*")
    files = Host(tmp_path)
    files.write("certs/shop.pem", issue("*.shop.example").combined)
    with strict_authority(tmp_path) as authority:
        async with (
            web_servers("web", "old", "new") as ports,
            balancing(site, **OLD) as reloaded,
            balancing(second_site(site), **new_settings(files, authority)) as new,
            balancing(second_site(new.site), **OLD) as old,
        ):
            for scene in (reloaded, new, old):
                await scene.join("host", **{f"svc.{name}": str(port) for name, port in ports.items()})
            await assert_alike(reloaded, old)  # also fills the caches that a reload must clear

            result = await reloaded.reload(**new_settings(files, authority))
            # Without stop_haproxy_on_exit, HAProxy would outlive the test.
            assert {*result.changed, "stop_haproxy_on_exit"} == {*live_settings(LbConfig)}, result
            assert (await assert_alike(reloaded, new))["gossip_lb_hosts_without_certificate"] == {"": 1}

            assert (await reloaded.reload(**OLD)).changed == result.changed
            await assert_alike(reloaded, old)
