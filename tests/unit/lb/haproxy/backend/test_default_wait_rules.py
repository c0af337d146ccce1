"""Requests wait without `wait_for_server`, but only where that cannot change a healthy site."""

import pytest

from lb.haproxy.backend.traits import marks_down_on_error, read_rules, waits_for_server
from lb.haproxy.backend.waiting.passes import DEFAULT_SERVER_ID
from lb.haproxy.backend.waiting.script import SCRIPT, loads_script
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.config.parser import sections
from lb.haproxy.process.master_process import has_lua
from lb.haproxy.render.backend_settings import BackendSettings
from lb.haproxy.render.lint import waiting_notes
from lb.haproxy.render.managed_block_renderer import ManagedBlockRenderer
from lb.haproxy.render.render_config import RenderConfig
from lb.haproxy.render.renderer import Renderer, default_template
from lb.haproxy.render.variables import HostFacts
from lb.policy.traffic.inputs import Eject
from tests.support.rendering import RELEASED_TEMPLATE
from tests.unit.lb.render.backend_harness import PLAN
from tests.unit.lb.render.sample_configs import ORDINARY, plan

WITH_LUA = HostFacts(has_lua=True)


def renderer(api=None, template=None, host=WITH_LUA, **general):
    return Renderer(RenderConfig(backend={"api": BackendSettings(**api or {})}, **general), template, host)


def waiting_backends(renderer):
    proxies = parse_config(renderer.render(PLAN)).proxies
    return {name for name in ("web", "api") if waits_for_server(proxies[name])}


@pytest.mark.parametrize("template", [None, RELEASED_TEMPLATE.read_text()], ids=["built in", "released"])
@pytest.mark.parametrize("api", [{}, {"page_cookie": "PAGE"}], ids=["plain", "page cookie"])
def test_requests_wait_without_a_setting_and_without_abortonclose(template, api):
    content = renderer(api, template).render(PLAN)
    proxies = parse_config(content).proxies
    assert loads_script(content)
    assert content.count(f" id {DEFAULT_SERVER_ID} ".encode()) == 2
    for proxy in proxies["web"], proxies["api"]:
        assert marks_down_on_error(proxy)
        assert proxy.find("option", "abortonclose") is None


def test_script_knows_the_id_of_the_backup_server():
    assert f"DEFAULT_SERVER_ID = {DEFAULT_SERVER_ID} " in SCRIPT.read_text()


@pytest.mark.parametrize(
    "api",
    [
        {"wait_for_server": "off"},
        {"wait_for_server": ""},
        {"sticky_cookie": "SRV"},
        {"tcp_listen": (":5432",)},
        {"lines": ("balance source",)},
        {"lines": ("cookie SRV insert",)},
        {"lines": ("option allbackups",)},
        {"lines": ("use-fcgi-app php", "default-server proto fcgi")},
        {"lines": ("http-request return status 200 if { nbsrv eq 0 }",)},
    ],
    ids=str,
)
def test_backend_that_waiting_could_harm_is_as_without_waiting(api):
    def lines_of(renderer):
        return [line.words for line in parse_config(renderer.render(PLAN)).proxies["api"].effective_lines]

    assert waiting_backends(renderer(api)) == {"web"}
    assert lines_of(renderer(api)) == lines_of(renderer(api, host=HostFacts()))


@pytest.mark.parametrize(
    "site",
    [
        {"wait_for_server": "off"},
        {"sticky_cookie": "SRV"},
        {"global_lines": ("lua-load /etc/haproxy/own.lua",)},
        {"global_lines": ("tune.lua.bool-sample-conversion normal",)},
        {"directory": "/srv/it's"},
        {"template": default_template().replace("in global_defaults", "in []")},
        {"template": default_template().replace("in backend.rules", "in []")},
    ],
    ids=lambda site: str(site)[:40],
)
def test_site_that_waiting_could_harm_gets_the_file_of_a_host_without_lua(site):
    content = renderer(**site).render(PLAN)
    assert not loads_script(content)
    assert content == renderer(host=HostFacts(), **site).render(PLAN)


@pytest.mark.parametrize(
    ("text", "waiting"),
    [
        ("frontend monitor\n monitor fail if { nbsrv(api) lt 1 }", {"web"}),
        ("frontend fallback\n http-request return status 200 if { hdr(host),nbsrv eq 0 }", set()),
        ("global\n lua-load /etc/haproxy/own.lua", set()),
    ],
)
def test_lines_in_the_other_files_of_haproxy_count(text, waiting):
    host = HostFacts(has_lua=True, other_sections=sections(text.encode(), "other.cfg"))
    assert waiting_backends(renderer(host=host)) == waiting


@pytest.mark.parametrize(
    ("api", "marks_down"),
    [
        ({"health_check_interval": "10s"}, False),
        ({"lines": ("default-server slowstart 30s",)}, False),
        ({"health_check_interval": "2s"}, True),
        ({"health_check_interval": "10s", "wait_for_server": "30s"}, True),
        ({"timeout_server": "29s"}, False),
        ({"timeout_server": "30s"}, True),
        ({"lines": ("retries 4",)}, False),
        ({"lines": ("retries 3",)}, True),
        ({"basic_auth": ("ann:sesame",)}, True),
        ({"lines": ("timeout server 0",)}, True),
        ({"timeout_server": "8s", "wait_for_server": "5s"}, True),
        ({"lines": ("http-request return status 200 if { path /ping }",)}, False),
        ({"lines": ("http-request deny if { path /admin }",)}, False),
    ],
    ids=str,
)
def test_one_failed_connection_marks_a_server_down_only_if_waiting_loses_nothing(api, marks_down):
    config = parse_config(renderer(api).render(PLAN))
    assert waits_for_server(config.proxies["api"])
    assert marks_down_on_error(config.proxies["api"]) is marks_down
    rules = read_rules(config, {"api": Eject.DEAD})["api"]
    assert rules.waits_if_unreachable is marks_down
    assert rules.waits_by_default is ("wait_for_server" not in api)


@pytest.mark.parametrize(
    ("site", "marks_down"),
    [
        ({"timeout_client": "10s"}, False),
        ({"global_lines": ("maxconn 4096",)}, False),
        ({"global_lines": ("maxconn 0",)}, True),
        ({"defaults_lines": ("maxconn 4096",)}, False),
        ({"global_lines": ("fd-hard-limit 16384",)}, False),
        ({"global_lines": ("fd-hard-limit 16386",)}, True),
        ({"host": HostFacts(has_lua=True, has_low_maxconn=True)}, False),
        ({"host": HostFacts(has_lua=True, has_low_maxconn=True), "wait_for_server": "30s"}, True),
    ],
    ids=str,
)
def test_limits_outside_the_backend_prevent_the_mark_down_too(site, marks_down):
    proxy = parse_config(renderer(**site).render(PLAN)).proxies["web"]
    assert waits_for_server(proxy)
    assert marks_down_on_error(proxy) is marks_down


def test_renderer_follows_the_maxconn_of_the_worker():
    usual = renderer()
    assert usual.with_maxconn(8193) is usual
    narrowed = usual.with_maxconn(8192)
    assert not marks_down_on_error(parse_config(narrowed.render(PLAN)).proxies["web"])
    assert narrowed.with_maxconn(8193).render(PLAN) == usual.render(PLAN)


def test_setting_lets_requests_wait_for_unreachable_servers_even_without_the_mark_down():
    api = {"wait_for_server": "30s", "lines": ("default-server inter 5s",)}
    config = parse_config(renderer(api).render(PLAN))
    assert not marks_down_on_error(config.proxies["api"])
    assert read_rules(config, {"api": Eject.DEAD})["api"].waits_if_unreachable


@pytest.mark.parametrize(
    ("options", "marks_down"),
    [("ssl sni req.hdr(host)", False), ("ssl", False), ("ssl sni str(web.internal)", True)],
)
def test_handshake_that_depends_on_the_request_does_not_mark_down_a_server(options, marks_down):
    proxy = parse_config(renderer({"lines": (f"default-server {options}",)}).render(PLAN)).proxies["api"]
    assert marks_down_on_error(proxy) is marks_down


@pytest.mark.parametrize("options", ["ssl sni req.hdr(host)", "slowstart 30s"])
def test_server_options_of_a_template_prevent_the_mark_down_too(options):
    template = default_template().replace("    balance ", f"    default-server {options}\n    balance ")
    assert not marks_down_on_error(parse_config(renderer(template=template).render(PLAN)).proxies["api"])


def test_own_file_does_not_wait():
    assert not loads_script(
        ManagedBlockRenderer(ORDINARY.encode(), ("nodes",), RenderConfig()).render(plan("a"))
    )


def test_setting_of_one_backend_gives_the_others_no_abortonclose():
    content = renderer({"wait_for_server": "30s"}).render(PLAN)
    web, api = (parse_config(content).proxies[name] for name in ("web", "api"))
    assert waits_for_server(web)
    assert "no option abortonclose" in [line.directive for line in web.section.lines]
    assert "option abortonclose" in [line.directive for line in api.section.lines]
    assert content.count(f" id {DEFAULT_SERVER_ID} ".encode()) == 1


def test_check_has_no_note_about_a_wait_without_the_setting():
    assert not list(waiting_notes(renderer({"lines": ("default-server inter 5s",)}), PLAN))


@pytest.mark.parametrize(("features", "expected"), [("+LUA -OT", True), ("-LUA +OT", False)])
def test_lua_is_read_from_the_features_of_haproxy(tmp_path, features, expected):
    program = tmp_path / "haproxy"
    program.write_text(f"#!/bin/sh\necho 'Feature list : +EPOLL {features}'\n")
    program.chmod(0o755)
    assert has_lua(str(program)) is expected
    assert not has_lua(str(tmp_path / "missing"))


@pytest.mark.parametrize(("settings", "timeout"), [({}, "2m"), ({"timeout_client": "20s"}, "20s")])
def test_slow_reader_gets_more_time_unless_the_operator_has_chosen(settings, timeout):
    content = Renderer(RenderConfig(**settings)).render(PLAN)
    assert f"    timeout client {timeout}\n".encode() in content
