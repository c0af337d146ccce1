"""What a reload and its preview report to the operator."""

import logging

import pytest
from msgspec.structs import replace

from lb.daemon.reloads import SettingsSource
from lb.haproxy.render.renderer import default_template
from lb.settings.locations import RELOAD_PATH
from tests.integration.lb.daemon.daemon_harness import records, request, running
from tests.integration.lb.run_harness import lb_config, settings_of
from tests.integration.lb.user_config_harness import FLAGS, write
from tests.support.real_haproxy import HOST, HAProxySite, free_port
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]

RESTART = "configuration changed: restart to apply"


async def test_a_reload_applies_live_settings_and_names_the_others(site: HAProxySite, caplog) -> None:
    settings, handler = settings_of(lb_config(site, min_reload_interval=3600)), logging.NullHandler()
    async with running(site, SettingsSource(lambda _: settings, log_handler=handler)) as scene:
        await scene.runs()
        assert "no HTTP check" in (await request(site))["advice"]
        for path in ("/first", "/second"):  # the old interval would delay the second
            config = lb_config(site, health_check=path)
            settings = settings_of(config, {"role": "lb", "path": path})
            await scene.agent.reloader.reload()
            await eventually_async(lambda path=path: path in site.config.read_text())
        assert scene.agent.members()[0].tags["path"] == "/second"
        assert (await request(site))["advice"] == ""
        assert records(caplog, "load balancer configuration reloaded")[-1].changed == "health_check"
        assert not records(caplog, RESTART)

        agent = replace(settings.agent, log_level="WARN", node_name="other")
        settings = settings._replace(agent=agent, lb=replace(config, role="other"))
        preview = await request(site, RELOAD_PATH)
        assert (preview["needs_restart"], preview["file"]) == (["node_name", "role"], None)
        assert (await scene.agent.reloader.unapplied_edit()).startswith("the settings have changes")
        await scene.agent.reloader.reload()
        assert "role" in [record.keys for record in records(caplog, RESTART)]
        assert handler.level == logging.WARNING

        template = site.directory / "haproxy.j2"
        template.write_text(default_template() + "nonsense\n")
        for more, has_note in (({}, False), ({"role": "other"}, True)):
            settings = settings_of(lb_config(site, template=str(template), **more))
            rejected = (await scene.agent.reloader.reload()).rejected
            assert "nonsense" in rejected
            assert ("without a restart" in rejected) is has_note


async def test_a_reload_returns_all_warnings_and_rejects_the_loss_of_its_settings_file(site, caplog) -> None:
    write(site)
    file, settings = site.directory / "lb.toml", settings_of(lb_config(site, **FLAGS))
    async with running(site, SettingsSource(lambda _: settings)) as scene:
        await scene.runs()
        config = lb_config(site, **FLAGS, stats_auth="user:password")
        settings = settings._replace(lb=config, file=file, warnings=("from the loader",))
        first, second = (await scene.agent.reloader.reload()).warnings
        assert (first, second.split()[0]) == ("from the loader", "stats_auth")
        assert {first, second} <= {*caplog.messages}

        settings = settings._replace(file=None)
        assert f"cannot read {file}" in (await scene.agent.reloader.reload()).rejected
        preview = await request(site, RELOAD_PATH)
        assert f"cannot read {file}" in preview["rejected"]
        assert preview["file"] == str(file)


async def test_a_reload_warns_about_routes_backends_and_certificates_as_the_check_does(site) -> None:
    settings = settings_of(lb_config(site))
    async with running(site, SettingsSource(lambda _: settings)) as scene:
        await scene.runs()
        assert (await scene.agent.reloader.reload()).warnings == ()
        (certificates := site.directory / "no-certificates").mkdir()
        config = lb_config(
            site,
            routes={"*": "web", "shop.example.com": "web", "/static": "static"},
            backend={"web": {"lines": ["default-server proto h2 inter 10s"], "health_check": "/"}},
            wait_for_server="5s",
            https={"certificates": str(certificates), "listen": [f"{HOST}:{free_port()}"]},
        )
        settings = settings_of(config)
        route, protocol, waiting, certificate = (await scene.agent.reloader.reload()).warnings
        assert 'add the route "shop.example.com/static"' in route
        assert "which gRPC servers fail" in protocol
        assert waiting.startswith("wait_for_server in backend web")
        assert "has no certificate yet" in certificate
