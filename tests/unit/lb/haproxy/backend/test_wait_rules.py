"""The lines of `wait_for_server`, in a generated file and in the operator's own file."""

import re

import pytest
from jinja2 import Template

from gossip.errors import ConfigError
from lb.haproxy.backend.traits import waits_for_server
from lb.haproxy.backend.waiting.blockers import state_fetches
from lb.haproxy.backend.waiting.script import SCRIPT, loads_script, with_installed_script
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.render.backend_settings import BackendSettings
from lb.haproxy.render.lint import waiting_notes
from lb.haproxy.render.managed_block_renderer import ManagedBlockRenderer
from lb.haproxy.render.render_config import Frontend, RenderConfig
from lb.haproxy.render.renderer import Renderer, default_template
from lb.haproxy.sync.restore import listed_registrations
from lb.policy.plan import Backend, Plan, PlanConfig
from tests.unit.lb.render.sample_configs import ORDINARY, plan

WAITING = RenderConfig(wait_for_server="30s")
CHEAP_REJECTION = "return status 503 default-errorfiles if { var(txn.lb_will_wait)"


def generated(config: RenderConfig) -> bytes:
    return Renderer(config).render(plan("a", backend="web"))


def own_file(config: RenderConfig) -> bytes:
    return ManagedBlockRenderer(ORDINARY.encode(), ("nodes",), config).render(plan("a"))


def empty_plan(*names: str) -> Plan:
    return Plan(tuple(Backend(name, ()) for name in names))


def waits(content: bytes) -> bool:
    return any(map(waits_for_server, parse_config(content).proxies.values()))


def with_lines(backend: str = "", defaults: str = "", frontend: str = "") -> ManagedBlockRenderer:
    text = (
        f"defaults all\n  mode http\n  timeout connect 5s\n  timeout server 1m\n  {defaults}\n"
        f"frontend site\n  bind :80\n  {frontend}\n  default_backend nodes\nbackend nodes\n  {backend}\n"
    )
    return ManagedBlockRenderer(text.encode(), ("nodes",), WAITING)


@pytest.mark.parametrize(
    "lines",
    [
        {"frontend": "monitor fail if { nbsrv(nodes) lt 1 }"},
        {"frontend": "use_backend spare if { connslots(nodes) eq 0 }"},
        {"defaults": "option allbackups"},
        {"defaults": "http-request add-header A b"},
        {"defaults": "http-response add-header A b"},
        {"backend": "server sorry 10.0.0.9:80 backup"},
        {"backend": "server-template sorry 2 sorry.internal:80 backup"},
        {"backend": "default-server ssl crt /client.pem"},
        {"backend": "default-server track other/a"},
        {"backend": "redirect scheme https unless { ssl_fc }"},
        {"backend": "http-request set-timeout server 5m"},
        {"backend": "use-server a if { var(txn.shard) -m str a }"},
        {"backend": "http-response set-header A %s/%[var(txn.a)]"},
        {"backend": "tcp-request content track-sc0 src"},
        {"backend": "use-server %[req.hdr(server)] if TRUE"},
        {"frontend": "http-response set-header A %s"},
        {
            "backend": "http-request track-sc2 src",
            "frontend": "http-request track-sc0 src\n http-request track-sc1 dst",
        },
        {
            "frontend": "http-request track-sc2 src",
            "backend": "http-request track-sc0 src\n http-request track-sc1 dst\n"
            "http-response set-header A %ID",
        },
    ],
    ids=str,
)
def test_line_that_the_listener_would_change_keeps_a_single_rule_and_is_named(lines):
    renderer = with_lines(**lines)
    content = renderer.render(plan("a"))
    assert waits(content)
    assert b"lb:wait" not in content
    assert b"mark-down" not in content
    (note,) = waiting_notes(renderer, plan("a"))
    assert f"backend nodes: because of '{next(iter(lines.values()))}'" in note


@pytest.mark.parametrize(
    "lines",
    [
        {},
        {"frontend": "use_backend spare if { srv_is_up(nodes/a) }"},
        {"frontend": "monitor fail if { nbsrv(other) lt 1 }"},
        {"defaults": "option allbackups", "backend": "no option allbackups"},
        {"backend": "http-response set-header A %[var(txn.a)]"},
        {"backend": "http-request set-header A backup"},
        {"backend": "server own 10.0.0.9:80 check"},
    ],
    ids=str,
)
def test_other_lines_leave_the_listener_in_place(lines):
    renderer = with_lines(**lines)
    assert b"listen lb:wait" in renderer.render(plan("a"))
    assert not list(waiting_notes(renderer, plan("a")))


@pytest.mark.parametrize(
    ("line", "added"),
    [
        *((f"default-server {option} 9", "mark-down") for option in ("inter", "downinter", "fall", "rise")),
        ("http-request disable-l7-retry", "lb_untried"),
        ("acl idempotent method GET", "lb_untried"),
        ("use_backend other", "lb_untried"),
        ("use_backend other", "reject_if_full"),
        ("http-request track-sc2 src", "track-sc2 req."),
        ("default-server on-error fail-check", "mark-down"),
        ("default-server on-marked-down shutdown-sessions", "mark-down"),
        ("timeout server 0", "set-timeout"),
        ("use_backend other", "set-timeout"),
        ("http-request disable-l7-retry", "disable-l7-retry if { var(txn.lb_will_wait)"),
        ("http-request deny if { path /admin }", CHEAP_REJECTION),
        ("http-request deny unless lb.password", CHEAP_REJECTION),
        ("http-request auth realm shop unless { http_auth(users) }", CHEAP_REJECTION),
    ],
)
def test_choice_of_the_operator_is_not_overridden(line, added):
    assert added.encode() in with_lines().render(plan("a"))
    assert added.encode() not in with_lines(line).render(plan("a"))


def test_backend_that_turns_abortonclose_off_does_not_get_that_option():
    def count_options(renderer):
        return len(re.findall(rb"(?m)^ *option abortonclose$", renderer.render(plan("a"))))

    assert count_options(with_lines("no option abortonclose")) == count_options(with_lines()) - 1


@pytest.mark.parametrize(
    ("line", "rule"),
    [
        ("option forwardfor", "remove_last_header X-Forwarded-For if { fe_name -m str lb:wait }\n"),
        (
            "option forwardfor header A except ::1",
            "remove_last_header A if { fe_name -m str lb:wait } !{ src ::1 }",
        ),
        ("cookie a.b insert", r"replace-header Set-Cookie '^a\.b=; Expires=.*'"),
        ("cookie A insert nocache", "add-header Cache-Control private"),
        ("cookie A insert preserve", "add-header Cookie A="),
        ("cookie A prefix", "replace-header Cookie"),
        ("retry-on 503", "set-status 599"),
        ("retry-on all-retryable-errors", "set-status 599"),
        ("http-request disable-l7-retry if TRUE", "disable-l7-retry if { so_name -m str -- nodes }\n"),
        ("http-request disable-l7-retry if TRUE", "# Only the first pass retries"),
        ("http-response set-header A b", "http-response allow if { fe_name -m str lb:wait }"),
        ("http-response set-header A %s", "http-response allow if { srv_name -m str lb:wait }"),
    ],
)
def test_line_that_would_act_twice_gets_a_rule(line, rule):
    assert rule.encode() not in with_lines().render(plan("a"))
    assert rule.encode() in with_lines(line).render(plan("a"))


@pytest.mark.parametrize(
    ("line", "option", "rule"),
    [
        ("option forwardfor", "if-none", b"remove_last_header"),
        ("cookie A insert", "preserve", b"remove_last_cookie"),
    ],
)
def test_header_is_not_removed_if_haproxy_may_not_have_added_it(line, option, rule):
    assert rule in with_lines(line).render(plan("a"))
    assert rule not in with_lines(f"{line} {option}").render(plan("a"))


def test_site_with_a_password_still_rejects_without_the_script():
    table = BackendSettings(basic_auth=("user:password",), wait_for_server="30s")
    content = generated(RenderConfig(backend={"web": table})).decode()
    assert "http-request auth realm web" in content
    assert CHEAP_REJECTION in content


def test_site_with_a_password_and_a_header_that_names_the_server_waits():
    lines = ("http-after-response set-header X-Served-By %s",)
    table = BackendSettings(basic_auth=("user:password",), wait_for_server="30s", lines=lines)
    assert "server lb:wait" in generated(RenderConfig(backend={"web": table})).decode()


def test_stick_counter_of_a_frontend_is_not_used():
    assert b"track-sc1 req." in with_lines(frontend="http-request track-sc2 src").render(plan("a"))


@pytest.mark.parametrize(
    ("section", "limits"),
    [
        ("frontend f\n maxconn 9\n default_backend nodes", "/site=50/f=9"),
        ("listen f\n maxconn 9\n use_backend nodes if TRUE", "/site=50/f=9"),
        ("frontend f\n maxconn 9\n use_backend %[req.hdr(host)]", "/site=50/f=9"),
        ("frontend f\n maxconn 9\n default_backend other\n log-format %ci", "/site=50"),
        ('frontend f\n maxconn "$LIMIT"\n default_backend nodes', "/site=50"),
    ],
)
def test_script_gets_the_maxconn_of_each_frontend_that_can_reach_the_backend(section, limits):
    content = with_lines(f"\n{section}", defaults="maxconn 50").render(plan("a"))
    assert f"set-var(txn.lb_frontends) str({limits})" in content.decode()


def test_listen_section_is_its_own_frontend_and_may_name_the_server_in_a_response():
    text = b"listen nodes\n mode http\n bind :80\n maxconn 9\n http-response set-header A %s\n"
    content = ManagedBlockRenderer(text, ("nodes",), WAITING).render(plan("a"))
    assert b"listen lb:wait" in content
    assert b"set-var(txn.lb_frontends) str(/nodes=9)" in content


def test_listener_is_between_global_and_the_defaults_that_it_must_not_inherit():
    headers = [section.header.directive for section in parse_config(generated(WAITING)).sections]
    assert headers[:3] == ["global", "listen lb:wait", "defaults"]


def test_defaults_keep_the_operators_choice_of_abortonclose():
    assert b"\n  option abortonclose" not in with_lines(defaults="no option abortonclose").render(plan("a"))


@pytest.mark.parametrize("line", ["option persist", "force-persist if TRUE"])
def test_persistence_that_the_operator_forces_is_not_ignored(line):
    assert b"ignore-persist" in with_lines("cookie A insert").render(plan("a"))
    assert b"ignore-persist" not in with_lines(f"cookie A insert\n  {line}").render(plan("a"))


@pytest.mark.parametrize("lines", ["cookie A insert", "option allbackups"])
def test_own_rules_are_not_taken_for_a_fallback_of_the_operator(lines):
    assert not list(state_fetches(parse_config(with_lines(lines).render(plan("a"))).sections))


def test_second_pass_does_not_retry_if_a_frontend_may_forbid_it():
    assert b"lb_untried" not in with_lines(frontend="http-request disable-l7-retry").render(plan("a"))


@pytest.mark.parametrize("retries_any_method", [False, True])
def test_second_pass_follows_retry_non_idempotent(retries_any_method):
    content = generated(RenderConfig(wait_for_server="30s", retry_non_idempotent=retries_any_method))
    method_rules = re.findall(rb"disable-l7-retry if \{ so_name .* !\{ method ", content)
    assert len(method_rules) == (0 if retries_any_method else 1)


def test_cookie_line_without_a_name_is_left_for_haproxy_to_reject():
    assert waits(with_lines("cookie").render(plan("a")))


def test_check_timing_of_the_operator_is_named():
    (note,) = waiting_notes(with_lines("default-server inter 10s"), plan("a"))
    assert "requests fail until crashed servers are DOWN" in note


@pytest.mark.parametrize(
    ("section", "aborts"),
    [
        ("backend other", False),
        ("listen other", False),
        ("backend other\n  option abortonclose", True),
        ("listen other\n  default_backend nodes", True),
        ("listen other\n  use_backend nodes if TRUE", True),
    ],
)
def test_section_that_does_not_wait_does_not_inherit_abortonclose(section, aborts):
    proxies = parse_config(with_lines(f"\n{section}").render(plan("a"))).proxies
    assert proxies["nodes"].has_option("abortonclose")
    assert proxies["other"].has_option("abortonclose") == aborts


def test_generated_backend_that_does_not_wait_does_not_inherit_abortonclose():
    config = RenderConfig(backend={"web": BackendSettings(wait_for_server="30s")})
    renderer, both = Renderer(config), empty_plan("api", "web")
    proxies = parse_config(renderer.render(both)).proxies
    assert [name for name in ("api", "web") if proxies[name].has_option("abortonclose")] == ["web"]
    assert not list(waiting_notes(renderer, both))


def test_only_managed_backend_keeps_its_servers_when_it_is_renamed():
    content = with_lines("\nbackend other").render(plan("a"))
    assert [each.backend for each in listed_registrations(content, PlanConfig(backends=("new",)))] == ["new"]


@pytest.mark.parametrize("count", [1, 2, 9])
def test_queues_of_the_listener_cannot_hold_all_connections(count):
    renderer = Renderer(RenderConfig(wait_for_server="30s", global_lines=("maxconn 100",)))
    content = renderer.render(empty_plan(*"abcdefgh"[: count - 1], "web"))
    assert 25 <= sum(map(int, re.findall(rb"backlog (\d+)", content))) <= 75


@pytest.mark.parametrize(
    ("line", "backlog"),
    [
        ("maxconn 100", 25),
        ("maxconn 3", 1),
        ("maxconn 0", 1000),
        ('maxconn "$LIMIT"', 1000),
        ("nbthread 4", 1000),
    ],
)
def test_backlog_of_the_only_backend_that_waits_is_a_quarter_of_a_known_maxconn(line, backlog):
    text = f"global\n {line}\ndefaults\n mode http\nbackend nodes\nbackend other\n"
    config = RenderConfig(backend={"nodes": BackendSettings(wait_for_server="30s")})
    content = ManagedBlockRenderer(text.encode(), ("nodes", "other"), config).render(plan("a"))
    assert re.findall(r"backlog (\d+)", content.decode()) == [str(backlog)]


def test_sticky_cookie_cannot_name_the_backup_server():
    assert b"use-server %[req." not in generated(RenderConfig(wait_for_server="30s", sticky_cookie="A"))


def test_own_rule_that_lets_a_cookie_name_any_server_keeps_the_backup_server_out():
    lines = ("use-server %[req.cook(A)] if { req.cook(A) -m found }",)
    backend = {"web": BackendSettings(sticky_cookie="A", lines=lines)}
    assert b"server lb:wait" not in generated(RenderConfig(wait_for_server="30s", backend=backend))


def test_change_of_servers_renders_the_template_once(monkeypatch):
    changed = plan("a", "b", backend="web")
    expected = Renderer(WAITING).render(changed)
    renderer = Renderer(WAITING)
    renderer.render(plan("a", backend="web"))
    calls, render = [], Template.render

    def counted(template, **variables):
        calls.append(template)
        return render(template, **variables)

    monkeypatch.setattr(Template, "render", counted)
    assert renderer.render(changed) == expected
    assert not renderer.inspect(expected, changed)
    assert len(calls) == 1
    assert renderer.waiting_in(empty_plan("api", "web")).keys() == {"api", "web"}


def test_client_timeout_is_extended_only_if_it_would_end_a_wait():
    assert b"set-timeout client" not in generated(WAITING)
    assert b"set-timeout client 170000 if" in generated(RenderConfig(wait_for_server="2m"))


def test_generated_backend_is_named_if_it_cannot_use_the_listener():
    lines = BackendSettings(lines=("server sorry 10.0.0.9:80 backup",))
    renderer = Renderer(RenderConfig(wait_for_server="30s", backend={"web": lines}))
    (note,) = waiting_notes(renderer, plan("a", backend="web"))
    assert "'server sorry 10.0.0.9:80 backup'" in note


def test_backup_server_cancels_the_options_that_suit_only_real_servers():
    content = with_lines("default-server ssl verify none check agent-check").render(plan("a"))
    assert b" no-agent-check no-check no-ssl " in content


def test_sites_that_share_a_network_and_a_path_have_their_own_listeners():
    def sockets(port: int) -> set[bytes]:
        config = RenderConfig(wait_for_server="30s", frontends=(Frontend(binds=(f":{port}",)),))
        return {word for word in generated(config).split() if word.startswith(b"abns@")}

    assert len(sockets(80) | sockets(81)) == 2


def test_conversion_of_booleans_is_left_to_an_operator_who_has_set_it():
    line = "tune.lua.bool-sample-conversion normal"
    assert b"pre-3.1-bug" in generated(WAITING)
    assert b"pre-3.1-bug" not in generated(RenderConfig(wait_for_server="30s", global_lines=(line,)))


@pytest.mark.parametrize("render", [generated, own_file])
def test_script_is_loaded_only_if_a_backend_waits(render):
    assert not loads_script(render(RenderConfig()))
    assert loads_script(render(WAITING))
    assert waits(render(WAITING))


@pytest.mark.parametrize("render", [generated, own_file])
def test_backend_can_turn_the_wait_off(render):
    off = BackendSettings(wait_for_server="off")
    config = RenderConfig(wait_for_server="30s", backend={"nodes": off, "web": off})
    assert not waits(render(config))


@pytest.mark.parametrize("value", ["soon", "11m", "1s\n    bind :1"])
def test_invalid_duration_is_rejected(value):
    with pytest.raises(ConfigError, match="use a duration such as 30s, up to 10m"):
        RenderConfig(wait_for_server=value)


@pytest.mark.parametrize("directory", ["/etc/it's", "/etc/a\nb"])
def test_directory_that_cannot_be_quoted_is_rejected(directory):
    with pytest.raises(ConfigError, match="rename that directory"):
        RenderConfig(wait_for_server="30s", directory=directory)


def test_tcp_backend_in_the_operators_file_is_rejected():
    with pytest.raises(ConfigError, match=r"needs HTTP mode.*\[lb.backend.nodes\]"):
        ManagedBlockRenderer(b"backend nodes\n    mode tcp\n", ("nodes",), WAITING).render(plan("a"))


def test_template_without_the_rules_is_rejected():
    with pytest.raises(ConfigError, match="wait_for_server"):
        Renderer(WAITING, default_template().replace("backend.rules", "()"))


def test_backup_server_cancels_inherited_tls_and_checks_but_keeps_http2():
    content = with_lines("default-server ssl check agent-check proto h2").render(plan("a"))
    (server,) = re.findall(r"server lb:wait .*", content.decode())
    assert " no-agent-check no-check no-ssl " in server
    assert server.endswith(" unique-id proto h2")


@pytest.mark.parametrize(
    ("line", "uses_h2"),
    [
        ("default-server ssl verify none alpn h2,http/1.1", True),
        ("default-server ssl verify none alpn http/1.1", False),
        ("default-server ssl verify none npn h2", True),
        ("server own 10.0.0.9:80 proto h2", True),
        ("server own 10.0.0.9:80 cookie h2", False),
        ("http-check connect ssl alpn h2", False),
    ],
)
def test_request_waits_over_http2_if_the_servers_may_speak_grpc(line: str, uses_h2: bool) -> None:
    content = with_lines(line).render(plan("a"))
    assert (b"ws h1 proto h2" in content) == uses_h2


def test_validation_loads_the_installed_script_instead_of_its_copy():
    assert f"lua-load '{SCRIPT}'".encode() in with_installed_script(generated(WAITING))
    assert SCRIPT.is_file()
