"""Each live setting has its effect after exactly one reload. A new live setting needs a row here."""

from base64 import urlsafe_b64encode
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from gossip.settings.setting import live_settings
from lb.haproxy.render.renderer import default_template
from lb.settings.config import LbConfig
from tests.integration.lb.log_events import logged
from tests.integration.lb.run_harness import Balanced, balancing
from tests.integration.lb.user_config_harness import get
from tests.support.agents import OURS
from tests.support.certificates import issue
from tests.support.real_haproxy import HOST, Gate, HAProxySite, end_haproxy, free_port, is_alive, web_servers
from tests.support.site import STATIC, Site
from tests.support.strict_authority import strict_authority
from tests.support.waiting import eventually, eventually_async

pytestmark = pytest.mark.haproxy

NEVER = 3600
ADDRESS = f"{HOST}:{free_port()}"
HTTPS = {"https": {"certificates": "certificates", "listen": ADDRESS}}

RENDERED = {
    "template": ({}, "haproxy.j2", "# from the template"),
    "listen": ({}, (ADDRESS,), f"bind {ADDRESS}"),
    "stats_bind": ({}, ADDRESS, f"bind {ADDRESS}"),
    "stats_auth": ({"stats_bind": ADDRESS}, "operator:secret", "operator"),
    "health_check": ({}, "/ready", "httpchk GET /ready"),
    "health_check_interval": ({}, "1234ms", "inter 1234ms"),
    "error_page_503": ({}, "503.html", "Sorry"),
    "wait_for_server": ({}, "17s", "gossip_wait_in_listener 17000"),
    "proxy_protocol_from": ({}, ("192.0.2.0/24",), "src 192.0.2.0/24"),
    "trusted_proxies": (HTTPS, ("192.0.2.0/24",), "src 192.0.2.0/24"),
    "backends": ({}, ("web", "api"), "backend api"),
    "routes": ({"backends": ("web",)}, {"shop.example": "web"}, "shop.example"),
    "https": ({}, HTTPS["https"], f"bind {ADDRESS} ssl"),
    "backend": ({}, {"web": {"balance": "leastconn"}}, "balance leastconn"),
    "haproxy": ({}, {"timeout_server": "77s"}, "timeout server 77s"),
}
"""The other settings that a setting needs, a value, and the text that this value adds to haproxy.cfg."""

WRONG_FOR_THE_AUTHORITY = {
    "acme_email": "ops@example.com",
    "acme_directory": f"https://{HOST}:{free_port()}/directory",
    "acme_ca_file": "other-root.pem",
    "acme_eab_kid": "other",
    "acme_eab_key": urlsafe_b64encode(b"wrong" * 8).decode(),
    "acme_eab_key_file": "wrong.key",
}
"""A value with which the authority creates no account."""

TESTED_ALONE = {
    "min_reload_interval": "test_reload_ends_the_delay_of_a_change",
    "max_old_workers": "test_reload_ends_the_delay_of_a_change",
    "max_old_workers_wait": "test_reload_ends_the_delay_of_a_change",
    "mode": "test_mode_decides_how_the_next_server_is_added",
    "on_foreign_edit": "test_on_foreign_edit_decides_about_the_next_edit",
    "reconcile_interval": "test_shorter_reconcile_interval_repairs_haproxy_again_and_again",
    "stop_haproxy_on_exit": "test_stop_haproxy_on_exit_decides_about_the_next_exit",
    "max_unavailable": "test_higher_max_unavailable_starts_a_waiting_deploy",
}
"""The test of each other setting."""


def test_every_live_setting_is_tested() -> None:
    assert sorted([*RENDERED, *WRONG_FOR_THE_AUTHORITY, *TESTED_ALONE]) == sorted(live_settings(LbConfig))
    assert set(TESTED_ALONE.values()) <= set(globals())


async def reload(scene: Balanced, name: str, **settings: object) -> None:
    """Reload once, and check that exactly the setting `name` has changed."""
    result = await scene.reload(**settings)
    assert (result.rejected, result.changed, result.needs_restart) == ("", (name,), ())


def with_files(value, directory: Path):
    """Create the files that the tables name, and return `value` with their absolute paths."""
    if isinstance(value, dict):
        return {key: with_files(each, directory) for key, each in value.items()}
    if value == "haproxy.j2":
        (directory / value).write_text(f"{default_template()}# from the template\n")
    elif value == "503.html":
        (directory / value).write_text("Sorry")
    elif value == "other-root.pem":
        (directory / value).write_bytes(issue("other.example", issuer=None).chain)
    elif value == "wrong.key":
        (directory / value).write_text(WRONG_FOR_THE_AUTHORITY["acme_eab_key"])
    elif value == "certificates":
        (directory / value).mkdir()
        (directory / value / "a.pem").write_bytes(issue("a.example").combined)
    else:
        return value
    return str(directory / value)


@pytest.mark.trio
@pytest.mark.system  # in `make test`, test_status_after_reload.py changes all these settings with one reload
@pytest.mark.parametrize("name", RENDERED)
async def test_one_reload_adds_a_setting_to_haproxy_and_one_removes_it(site: HAProxySite, name: str) -> None:
    others, value, text = (with_files(each, site.directory) for each in RENDERED[name])
    async with balancing(site, **others) as scene:
        await scene.runs()
        assert text not in site.config.read_text()

        await reload(scene, name, **others, **{name: value})
        await eventually_async(lambda: text in site.config.read_text(), what=f"{text!r} is added")
        await scene.runs()

        await reload(scene, name, **others)
        await eventually_async(lambda: text not in site.config.read_text(), what=f"{text!r} is removed")
        await scene.runs()


@pytest.mark.trio
@pytest.mark.parametrize("name", WRONG_FOR_THE_AUTHORITY)
async def test_one_reload_corrects_an_acme_setting(site: HAProxySite, monkeypatch, name: str) -> None:
    monkeypatch.setenv("no_proxy", "*")
    secret, key_file = b"right" * 8, site.directory / "right.key"
    key_file.write_bytes(urlsafe_b64encode(secret))
    key = str(key_file) if name == "acme_eab_key_file" else key_file.read_text()
    with strict_authority(site.directory) as authority:
        authority.bindings = {"kid": secret}
        right = {
            "routes": {"shop.example.com": "web"},
            "https": {"listen": ADDRESS},
            "acme_email": "ops@shop.example.com",
            "acme_directory": authority.url,
            "acme_ca_file": str(authority.ca_file),
            "acme_eab_kid": "kid",
            "acme_eab_key_file" if name == "acme_eab_key_file" else "acme_eab_key": key,
        }
        wrong = right | {name: with_files(WRONG_FOR_THE_AUTHORITY[name], site.directory)}
        async with balancing(site, **wrong) as scene:
            await scene.runs()
            assert not authority.accounts
            await reload(scene, name, **right)
            await scene.join("peer")  # a load balancer that is alone delays its first order
            await eventually_async(lambda: authority.accounts, what="an account is created")


@asynccontextmanager
async def with_request_in_flight(site: HAProxySite, **settings: object) -> AsyncIterator[Balanced]:
    """Run a load balancer whose first worker outlasts every reload."""
    gate = Gate()
    async with web_servers("a", gate=gate) as ports, balancing(site, **settings) as scene:
        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(get, site)
            await eventually_async(lambda: gate.requests)
            yield scene
            gate.open()


async def runs_balance(scene: Balanced, algorithm: str) -> None:
    await eventually_async(lambda: f"balance {algorithm}" in scene.site.config.read_text())
    await scene.runs("a")


@pytest.mark.trio
@pytest.mark.parametrize(
    ("delaying", "name", "value"),
    [
        ({"min_reload_interval": NEVER}, "min_reload_interval", 0.1),
        ({"max_old_workers": 1, "max_old_workers_wait": NEVER}, "max_old_workers", 9),
        ({"max_old_workers": 1, "max_old_workers_wait": NEVER}, "max_old_workers_wait", 0.1),
    ],
)
async def test_reload_ends_the_delay_of_a_change(
    site: HAProxySite, monkeypatch, delaying, name, value
) -> None:
    monkeypatch.setattr("lb.api.commands.GRACE", 0.1)  # a reload waits this long for a delayed change
    settings = {"haproxy": {"timeout_server": "1h", "hard_stop_after": "1h"}}
    async with with_request_in_flight(site, **settings) as scene:
        settings["backend"] = {"web": {"balance": "leastconn"}}
        await reload(scene, "backend", **settings)
        await runs_balance(scene, "leastconn")
        worker = await scene.haproxy.identity()

        settings |= delaying
        await scene.reload(**settings)
        settings["backend"] = {"web": {"balance": "first"}}
        await reload(scene, "backend", **settings)
        await eventually_async(lambda: "balance first" in site.config.read_text())
        assert await scene.haproxy.identity() == worker

        settings[name] = value
        await reload(scene, name, **settings)
        await runs_balance(scene, "first")


@pytest.mark.trio
async def test_mode_decides_how_the_next_server_is_added(site: HAProxySite) -> None:
    async with web_servers("a", "b", "c") as ports, balancing(site) as scene:
        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        for mode, servers in (("reload", "ab"), ("auto", "abc")):
            worker = await scene.haproxy.identity()
            await reload(scene, "mode", mode=mode)
            await scene.join_server(servers[-1], ports[servers[-1]])
            await scene.runs(*servers)
            has_reloaded = await scene.haproxy.identity() != worker
            assert has_reloaded is (mode == "reload")


@pytest.mark.trio
async def test_on_foreign_edit_decides_about_the_next_edit(site: HAProxySite, caplog) -> None:
    caplog.set_level("INFO")
    async with balancing(site, reconcile_interval=0.1) as scene:
        await scene.runs()
        await eventually_async(site.config.with_name(".lb.good").exists)
        await reload(scene, "on_foreign_edit", reconcile_interval=0.1, on_foreign_edit="hold")
        with site.config.open("a") as file:
            file.write("# edited\n")
        await eventually_async(lambda: logged(caplog, "lb.held"), what="the edit is kept")
        assert "# edited" in site.config.read_text()

        await reload(scene, "on_foreign_edit", reconcile_interval=0.1, on_foreign_edit="restore")
        await eventually_async(lambda: "# edited" not in site.config.read_text(), what="the edit is reverted")


@pytest.mark.trio
async def test_shorter_reconcile_interval_repairs_haproxy_again_and_again(site: HAProxySite) -> None:
    async with web_servers("a") as ports, balancing(site, reconcile_interval=NEVER) as scene:
        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        await reload(scene, "reconcile_interval", reconcile_interval=0.1)
        for _ in range(3):  # the reload itself causes one check
            with site.config.open("a") as file:
                file.write("# edited\n")
            await eventually_async(lambda: "# edited" not in site.config.read_text())


@pytest.mark.trio
@pytest.mark.parametrize("stops", [True, False])
async def test_stop_haproxy_on_exit_decides_about_the_next_exit(site: HAProxySite, stops: bool) -> None:
    async with balancing(site, stop_haproxy_on_exit=not stops) as scene:
        await scene.runs()
        await eventually_async(scene.haproxy.processes)
        processes = await scene.haproxy.processes()
        await reload(scene, "stop_haproxy_on_exit", stop_haproxy_on_exit=stops)
    is_running = is_alive(processes.master)
    if is_running:
        end_haproxy(processes)
    assert is_running is not stops


def test_higher_max_unavailable_starts_a_waiting_deploy(tmp_path: Path) -> None:
    with Site(tmp_path) as site:
        balancer = site.add_balancer("[lb]\nmax_unavailable = 1\n")
        first, second, _ = site.add_hosts(3, application=STATIC)
        site.wait_until_idle()
        deploy = [*OURS, "deploy", "--", "sh", "-c", "touch started; exec sleep 100"]
        first.spawn(deploy, "deploy.log")
        eventually((first.folder / "started").exists)
        second.spawn(deploy, "deploy.log")
        eventually(lambda: f"behind {first.name}" in (second.folder / "deploy.log").read_text())

        balancer.settings.write_text("[lb]\nmax_unavailable = 2\n")
        assert balancer.gossip("reload").returncode == 0
        eventually((second.folder / "started").exists, what="the second deploy starts")
