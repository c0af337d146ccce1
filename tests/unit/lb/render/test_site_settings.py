"""The tables [lb.backend.NAME] and [lb.https]: what they render, and that their values stay text."""

import socket
from pathlib import Path

import pytest
from hypothesis import example, given, settings
from hypothesis import strategies as st

from gossip.errors import ConfigError
from lb.certificates.published import Redirects
from lb.haproxy.config.bind import Listener
from lb.haproxy.config.ipv6 import why_no_ipv6
from lb.haproxy.config.pages import MAX_PAGE_BYTES, page_arguments
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.config.parser import sections
from lb.haproxy.files.origin import FileOnDisk
from lb.haproxy.render.backend_settings import BackendSettings, max_unavailable_text
from lb.haproxy.render.https import (
    MAX_TRUSTED_PROXIES,
    Https,
    HttpsSettings,
    check_networks,
    is_https_line,
)
from lb.haproxy.render.render_config import RenderConfig
from lb.haproxy.render.renderer import Renderer, default_template
from lb.haproxy.render.tables import parse_haproxy_table
from lb.haproxy.render.template_check import sample
from lb.haproxy.render.variables import HostFacts
from lb.haproxy.takeover.import_settings import import_settings
from lb.policy.plan import Registration, make_plan
from lb.settings.config import LbConfig
from lb.settings.loader import conflict_warnings, load_lb_config
from lb.site.host_facts import render_for_host
from lb.site.load import prepare_site

USER_CONFIG = b"defaults\n    mode http\nfrontend in\n    bind :80\n    default_backend web\nbackend web\n"
VALID = {
    "health_check": "GET /up",
    "health_check_host": "shop.example",
    "health_check_interval": "2s",
    "balance": "first",
    "sticky_cookie": "SRV",
    **dict.fromkeys(("timeout_connect", "timeout_server", "timeout_tunnel", "timeout_check"), "7s"),
}
SPECIAL = "\n\r\t \"'\\#${};\0\x85\u2028"
insertions = st.text(st.sampled_from(SPECIAL + "a/%[]"), min_size=1, max_size=4) | st.text(max_size=4)


def load(tmp_path: Path, text: str) -> LbConfig:
    (tmp_path / "lb.toml").write_text(text)
    return load_lb_config({}, tmp_path / "lb.toml", {})


def render(config: LbConfig, names: tuple[str, ...] = ("a.example",), template: str | None = None) -> bytes:
    https = Https(
        config.https, "/list", names, config.https.acme_thumbprint, redirects=Redirects(names=names)
    )
    renderer = Renderer(config.render, template).with_https(https if config.https.certificates else None)
    return renderer.render(sample(config.plan()))


def lines_of(content: bytes, backend: str) -> list[str]:
    (section,) = (each for each in sections(content) if (each.keyword, each.name) == ("backend", backend))
    return [" ".join(line.words) for line in section.lines]


def structure(content: bytes) -> list[tuple[str, ...]]:
    """Return the keyword of each line and the characters in it that are special to HAProxy."""
    lines = content.decode().split("\n")
    return [(*line.split()[:1], *(each for each in line if each in SPECIAL)) for line in lines]


def without_bind_options(content: bytes, listen: str) -> bytes:
    """Remove the options of `listen` from the end of the HTTPS bind line. They are HAProxy's own syntax."""
    _, space, options = listen.strip().partition(" ")
    suffix = (space + options).encode()
    lines = content.split(b"\n")
    return b"\n".join(line.removesuffix(suffix) if b" ssl crt-list " in line else line for line in lines)


def overrides(values: dict[str, str]) -> dict[str, object]:
    return {
        "backend": {"web": {key: values[key] for key in VALID}},
        "https": {
            "certificates": "/c",
            "listen": [values["listen"]],
            "acme_thumbprint": values["thumbprint"],
        },
        "trusted_proxies": [values["proxy"]],
        "proxy_protocol_from": [values["proxy"]],
    }


ALL_VALUES = VALID | {"listen": ":443", "thumbprint": "t" * 43, "proxy": "fd00::1", "name": "b.example"}


@given(st.sampled_from(sorted(ALL_VALUES)), insertions, st.integers(0, 45))
@example("listen", " ", 2)
@example("listen", " a\na", 4)
def test_a_value_is_rejected_or_adds_no_syntax(key: str, insertion: str, position: int) -> None:
    values = ALL_VALUES | {key: ALL_VALUES[key][:position] + insertion + ALL_VALUES[key][position:]}
    try:
        content = render(load_lb_config(overrides(values), None, {}), ("a.example", values["name"]))
    except ConfigError:
        return
    valid = load_lb_config(overrides(ALL_VALUES), None, {})
    # An invalid name in a certificate is left out.
    expected = [structure(render(valid, names)) for names in (("a.example", "b.example"), ("a.example",))]
    assert structure(without_bind_options(content, values["listen"])) in expected


@given(st.sampled_from(("", "backend x", "timeout queue 5s")), insertions, st.sampled_from(("", "listen x")))
def test_an_extra_line_is_rejected_or_stays_one_line_of_its_backend(
    start: str, middle: str, end: str
) -> None:
    try:
        content = render(LbConfig(backend={"web": BackendSettings(lines=(start + middle + end,))}))
    except ConfigError:
        return
    plain = render(LbConfig())
    assert content.count(b"\n") == plain.count(b"\n") + 2  # the line and its heading
    assert list(map(str, sections(content))) == list(map(str, sections(plain)))


def test_a_backend_inherits_the_general_settings_and_the_host_of_its_route(tmp_path: Path) -> None:
    text = """
        [lb]
        health_check = "/up"
        haproxy = { sticky_cookie = "ALL", balance = "random" }
        routes = { "x.example/a" = "a", "a.example" = "a", "*.example" = "b", "c.example" = "mode" }
        [lb.backend.mode]
        health_check = ""
        sticky_cookie = ""
        timeout_tunnel = "1d"
    """
    content = render(load(tmp_path, text))
    assert lines_of(content, "a")[:3] == [
        "balance random",
        "option httpchk GET /up",
        "http-check send ver HTTP/1.1 hdr Host a.example",
    ]
    assert "cookie ALL_a insert indirect nocache httponly dynamic" in lines_of(content, "a")
    assert not any(line.startswith("http-check") for line in lines_of(content, "b"))
    assert lines_of(content, "mode")[:2] == ["balance random", "timeout tunnel 1d"]
    assert not any("cookie" in line or "httpchk" in line for line in lines_of(content, "mode"))


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ('[lb.backend]\nweb = "a"', "to name the backends, set backends"),
        ("[lb.backend.wbe]", "there is no backend 'wbe'"),
        ('[lb.backend.web]\nhealthcheck = "/"', "'web': unknown key 'healthcheck'"),
        ("[lb.backend.web]\ntimeout_server = 5", "timeout_server: expected str, got int"),
        ('[lb.backend.web]\nlines = ["listen x"]', "listen is not allowed here"),
        ("[lb.backend.web]\nmax_unavailable = 0", "max_unavailable: '0' is not a number of deploys"),
        ("[lb]\nmax_unavailable = true", "write 2 or 25%"),
        ('[lb]\ntrusted_proxies = ["cdn.example"]', "is not an address or a network"),
        ('[lb]\nhealth_check_interval = "1ms"', "use from 100ms to 1m"),
        ('[lb]\nerror_page_503 = "503.html"', "use the absolute path"),
        ('[lb]\nproxy_protocol_from = ["all"]', "proxy_protocol_from: 'all' is not an address"),
        ("[lb.haproxy]\nwritten_keys = []", "unknown key"),
        ('[lb.backend.web]\nmaintenance_page = "down.html"', "use the absolute path"),
        ("[lb.backend.db]\ntcp_listen = []", "tcp_listen is empty"),
        ('[lb.backend.db]\ntcp_listen = ["5432"]', "tcp_listen '5432': write it like"),
        ('[lb.backend.db]\ntcp_listen = ["10.0.0.1:80"]', "both use port 80"),
        ('[lb.backend.db]\ntcp_listen = [":8404"]', "both use port 8404"),
        ('[lb]\nlisten = ["127.0.0.1:81"]\nstats_bind = "127.0.0.1:81"', "both use port 81"),
        ('[lb]\nlisten = ["0.0.0.0:443"]\nhttps.certificates = "/c"', "both listen on 0.0.0.0:443"),
        ('[lb.haproxy]\nfrontends = [{name = "a"}, {name = "b", binds = [":80"]}]', "both listen on"),
        ('[lb]\nlisten = [":8404"]', "both use port 8404"),
        ('[lb.backend.db]\ntcp_listen = [":1"]\nmaintenance = true', "maintenance needs HTTP"),
        ('[lb.backend.db]\ntcp_listen = [":1"]\ntimeout_server = "1s"', "set timeout_tunnel"),
        ('[lb]\nroutes = { "*" = "db" }\nbackend.db.tcp_listen = [":1"]', "use two backends"),
        ('[lb]\nlisten = [":80"]\nbackend.web.tcp_listen = [":1"]', "listen needs an HTTP backend"),
        ("[lb.https]", "certificates is missing"),
        ('[lb.https]\ncertificates = "live"', "use an absolute path"),
        ('[https]\ncertificates = "/c"', "write [lb.https]"),
        ('[lb]\nretry_join = ["a"]', "move it to the top of the file"),
    ],
)
def test_a_bad_file_gives_one_line(tmp_path: Path, text: str, error: str) -> None:
    with pytest.raises(ConfigError) as caught:
        load(tmp_path, text)
    assert error in str(caught.value)
    assert "\n" not in str(caught.value)


def test_a_user_managed_file_takes_deploy_limits_and_gains_no_headers(tmp_path: Path) -> None:
    (tmp_path / "own.cfg").write_bytes(USER_CONFIG)
    text = f'[lb]\ntemplate = "{tmp_path}/own.cfg"\nmaster_socket = "{tmp_path}/m"\nmax_unavailable = 2\n'
    text += '[lb.backend.web]\nmax_unavailable = "50 %"\n'
    config = load(tmp_path, text)
    source = prepare_site(config, FileOnDisk(None, None))
    plan = source.plan
    assert (plan.max_unavailable, plan.max_unavailable_by_backend) == ("2", {"web": "50%"})
    content = source.renderer.render(sample(plan)).lower()
    assert not any(word in content for word in (b"forward", b"redirect", b"tunnel"))
    for more in ('balance = "first"', '[lb.https]\ncertificates = "/c"'):
        with pytest.raises(ConfigError, match="has no effect on"):
            prepare_site(load(tmp_path, text + more), FileOnDisk(None, None))


def test_a_template_that_would_ignore_a_setting_is_rejected() -> None:
    template = default_template().replace("backend.lines", "()")
    template = template.replace("frontend.binds", "[':80']").replace("frontend.rules", "()")
    assert b"option httpchk GET /up" in render(LbConfig(health_check="/up"), template=template)
    for config in (
        LbConfig(https=HttpsSettings(certificates="/c")),
        LbConfig(trusted_proxies=("192.0.2.0/24",)),
        LbConfig(backend={"web": BackendSettings(lines=("retries 1",))}),
    ):
        with pytest.raises(ConfigError, match="has no effect on the template"):
            render(config, template=template)


def test_a_sticky_cookie_needs_the_backends_rules_or_the_templates_own_cookie_line() -> None:
    config = LbConfig(backend={"web": BackendSettings(sticky_cookie="S")})
    template = default_template().replace("backend.rules", "()")
    with pytest.raises(ConfigError, match=r"sticky_cookie in \[lb.backend.web\] has no effect"):
        render(config, template=template)
    own_line = template.replace("    balance ", "    cookie {{ backend.sticky_cookie }} insert\n    balance ")
    assert render(config, template=own_line)


@pytest.mark.parametrize(
    ("settings", "message"),
    [
        ({"listen": ()}, "listen is empty"),
        ({"acme_thumbprint": "short"}, "expected 43"),
        ({"redirect_port": 70000}, "redirect_port"),
        ({"redirect_port": 443, "redirect": False}, "redirect"),
        ({"hsts_max_age": "a year"}, "hsts_max_age"),
        ({"hsts_include_subdomains": True}, "hsts_max_age"),
        ({"retired_hosts": ("a.example", "a b")}, "retired_hosts"),
        ({"acme_account": "/account", "acme_thumbprint": "a" * 43}, "both given"),
    ],
)
def test_contradictory_https_settings_are_rejected(settings, message):
    with pytest.raises(ConfigError, match=message):
        HttpsSettings(certificates="/certificates", **settings)


def test_a_challenge_is_answered_before_there_is_a_certificate():
    [rule] = Https(HttpsSettings(certificates="/c"), "/list", (), "a" * 43).rules()
    assert f".{'a' * 43}" in rule
    assert is_https_line(rule)
    assert not is_https_line("http-request deny")
    assert not list(Https(HttpsSettings(certificates="/c"), "/list").rules())


@pytest.mark.parametrize(("subdomains", "policy"), [(False, "86400"), (True, "86400; includeSubDomains")])
def test_hsts_is_sent_without_a_redirect(subdomains, policy):
    https = HttpsSettings(
        certificates="/c", redirect=False, hsts_max_age="1d", hsts_include_subdomains=subdomains
    )
    [rule] = Https(https, "/list", ("a.example",)).rules()
    assert f'"max-age={policy}"' in rule


@pytest.mark.parametrize(
    ("networks", "message"),
    [(("10.0.0.1",) * (MAX_TRUSTED_PROXIES + 1), "exceed the limit"), (("proxy",), "not an address")],
)
def test_invalid_trusted_proxies_are_rejected(networks, message):
    with pytest.raises(ConfigError, match=message):
        check_networks("trusted_proxies", networks)


def test_max_unavailable_must_be_a_number_or_a_text():
    with pytest.raises(ValueError, match="expected a number or a percentage"):
        max_unavailable_text([1])


def test_a_template_that_would_ignore_the_tunnel_timeout_is_rejected(tmp_path):
    template = default_template().replace("config.timeout_tunnel", "'1h'")
    with pytest.raises(ConfigError, match="has no effect on the template"):
        render(load(tmp_path, '[lb.haproxy]\ntimeout_tunnel = "7s"\n'), template=template)


def test_a_health_check_host_with_a_space_is_rejected():
    with pytest.raises(ConfigError, match="health_check_host"):
        BackendSettings(health_check_host="shop example")


def test_an_invalid_network_for_the_proxy_protocol_names_its_setting():
    with pytest.raises(ConfigError, match=r"^proxy_protocol_from: "):
        RenderConfig(proxy_protocol_from=("all",))


@settings(max_examples=15)
@given(st.text(SPECIAL + "a%é", min_size=1), st.text(SPECIAL + "a"))
def test_a_page_stays_one_word_of_one_line(text: str, path: str) -> None:
    config = LbConfig(error_page_503="/p", backend={"web": BackendSettings(maintenance=True)})
    pages = [{"/p": page_arguments(*page)} for page in ((text, path), ("a", "b"))]
    files = [
        Renderer(config.render, None, HostFacts(pages=each)).render(sample(config.plan())) for each in pages
    ]
    given_page, plain = (parse_config(file) for file in files)
    assert list(map(len, given_page.other_lines)) == list(map(len, plain.other_lines))
    assert given_page.proxies["web"].is_in_maintenance
    assert given_page.content.count(b"$") == plain.content.count(b"$")


def test_only_addresses_without_a_host_include_ipv6(tmp_path: Path) -> None:
    binds = [":80", "0.0.0.0:81", "*:82 accept-proxy", ":83 id 1", ":84"]
    text = f"[[lb.haproxy.frontends]]\nbinds = {binds}\n"
    config = load(tmp_path, text + '[lb.backend.db]\ntcp_listen = [":85"]')
    renderer = Renderer(config.render, None, HostFacts(frozenset((80, 81, 82, 83, 85))))
    lines = parse_config(renderer.render(sample(config.plan()))).other_lines
    assert [" ".join(words) for words in lines if "v6only" in words] == [
        "bind [::]:85 v6only",
        "bind [::]:80 v6only",
        "bind [::]:82 v6only accept-proxy",
    ]


@pytest.mark.parametrize(
    ("text", "headers"),
    [
        ('https.certificates = "/c"', (("X-Forwarded-Proto", "https"),)),
        (
            'listen = [":443 ssl crt /c"]\nroutes."a.example" = "web"',
            (("Host", "a.example"), ("X-Forwarded-Proto", "https")),
        ),
        ("backend.web.health_check_https = true", (("X-Forwarded-Proto", "https"),)),
        ('https.certificates = "/c"\nbackend.web.health_check_https = false', ()),
        ('https.certificates = "/c"\nbackend.web.lines = ["http-check send hdr A b"]', (("A", "b"),)),
        ("", ()),
    ],
)
def test_the_health_check_says_https_on_an_https_site(tmp_path: Path, text: str, headers: tuple) -> None:
    content = render(load(tmp_path, f'[lb]\nhealth_check = "/up"\n{text}'))
    request = parse_config(content).proxies["web"].check_request
    assert (request.method, request.path, request.headers) == ("GET", "/up", headers)


def test_a_setting_with_its_default_value_is_not_unset(tmp_path: Path) -> None:
    old = b"global\n log /dev/log local0\n zero-warning\ndefaults\n timeout connect 5s\n timeout tunnel 9s\n"
    carried = import_settings(old + b" timeout server 50s\n", "/admin").carried
    text = """[lb.haproxy]
        health_check = "/up"
        timeout_check = "300ms"
        timeout_connect = "500ms"
        timeout_tunnel = "1h"
        close_spread_time = "30s"
        log = "stdout format raw local0 notice"
    """
    config = load(tmp_path, text)
    parsed = parse_config(Renderer(render_for_host(config, carried)).render(sample(config.plan())))
    timeouts = [
        parsed.proxies["web"].find("timeout", name) for name in ("check", "connect", "tunnel", "server")
    ]
    assert [line.words[2] for line in timeouts] == ["300ms", "500ms", "1h", "50s"]
    assert ("close-spread-time", "30s") in parsed.other_lines
    assert [words[1] for words in parsed.other_lines if words[0] == "log"] == ["stdout", "global"]
    assert ("zero-warning",) not in parsed.other_lines


def test_the_descriptor_limit_gives_way_to_the_operators_maxconn(tmp_path: Path) -> None:
    assert b"fd-hard-limit" in render(LbConfig())
    assert b"fd-hard-limit" not in render(load(tmp_path, 'lb.haproxy.global_lines = ["maxconn 900000"]'))


@pytest.mark.parametrize(
    ("text", "warning"),
    [
        ("stop_haproxy_on_exit = true", "stop_haproxy_on_exit has no effect without start_haproxy"),
        ('health_check = "/a"\nhaproxy.health_check = "/b"', "health_check in [lb.haproxy] has no effect"),
        ('stats_bind = ""\nstats_auth = "a:b"', "stats_auth has no effect"),
        ('haproxy.global_lines = ["zero-warning"]', "zero-warning in global_lines has no effect"),
        ('backend.web.health_check_host = "a"', "health_check_host in [lb.backend.web] has no effect"),
    ],
)
def test_an_unused_setting_is_named(tmp_path: Path, text: str, warning: str) -> None:
    (tmp_path / "lb.toml").write_text(f"[lb]\n{text}")
    (found,) = conflict_warnings({}, tmp_path / "lb.toml", {})
    assert found.startswith(warning)


@pytest.mark.parametrize(
    "template", [USER_CONFIG.decode(), default_template().replace("config.timeout_client", "1")]
)
def test_a_value_that_the_file_does_not_use_is_named(tmp_path: Path, template: str) -> None:
    (tmp_path / "own").write_text(template)
    text = (
        f'[lb]\ntemplate = "{tmp_path}/own"\nmaster_socket = "{tmp_path}/m"\nhaproxy.timeout_client = "30s"'
    )
    warnings = prepare_site(load(tmp_path, text), FileOnDisk(None, None)).warnings
    assert [each.split()[0] for each in warnings if "has no effect" in each] == ["timeout_client"]


def start(config: LbConfig, previous: bytes | None, *backends: str) -> tuple[bytes, tuple[str, ...]]:
    """Return the file and the warnings of a start. Each of `backends` has a server."""
    source = prepare_site(config, FileOnDisk(previous, None))
    plan = make_plan([Registration(each, "a", "127.0.0.1", 1, 100) for each in backends], config.plan()).plan
    return source.renderer.render(plan), source.warnings


@pytest.mark.parametrize("spoiled", ["", "x" * (MAX_PAGE_BYTES + 1)], ids=["empty", "large"])
def test_a_spoiled_page_does_not_prevent_a_start(tmp_path: Path, spoiled: str) -> None:
    page = tmp_path / "503.html"
    page.write_text("sorry")
    config = load(tmp_path, f'[lb]\nmaster_socket = "{tmp_path}/m"\nerror_page_503 = "{page}"')
    before, _ = start(config, None)
    page.write_text(spoiled)
    after, warnings = start(config, before)
    assert after == before
    assert "the previous page is still served" in warnings[-1]
    with pytest.raises(ConfigError, match="error_page_503"):
        start(config, None)


def test_a_check_that_cannot_be_tried_gets_new_headers_only_without_servers(tmp_path: Path) -> None:
    text = f'[lb]\nmaster_socket = "{tmp_path}/m"\nhealth_check = "/up"\n'
    text += 'backend.web.lines = ["http-check expect status 200"]\n'
    old = load(tmp_path, text)
    new = load(tmp_path, text + 'routes."a.example" = "web"\nlisten = [":443 ssl crt /c"]')
    for backends, headers in ((["web"], 0), ([], 2)):
        content, warnings = start(new, start(old, None, *backends)[0])
        assert len(parse_config(content).proxies["web"].check_request.headers) == headers
        assert any("are not known to pass it" in each for each in warnings) == bool(backends)


def test_a_template_that_ignores_the_https_header_is_named(tmp_path: Path) -> None:
    (tmp_path / "own").write_text(default_template().replace("check_rules", "lines"))
    text = f'[lb]\ntemplate = "{tmp_path}/own"\nmaster_socket = "{tmp_path}/m"\nhealth_check = "/up"\n'
    config = load(tmp_path, text + 'listen = ["127.0.0.1:80"]\nbackend.web.health_check_https = true')
    _, (warning,) = start(config, start(config, None, "web")[0])
    assert warning.startswith("health_check_host or health_check_https in [lb.backend.web] has no effect")


@pytest.mark.needs("ipv6")
def test_a_configured_ipv6_port_is_haproxys_own_unless_haproxy_is_not_running() -> None:
    with socket.create_server(("::1", 0), family=socket.AF_INET6) as server:
        port = server.getsockname()[1]
        assert not why_no_ipv6([port], [Listener("::", port)])
        assert why_no_ipv6([port], [Listener("::", port), Listener("0.0.0.0", port)])
        assert why_no_ipv6([port], [])


@pytest.mark.parametrize("bind", ["10.0.0.1:80", ":80 interface eth1"])
def test_a_frontend_may_take_a_part_of_the_port_of_another_frontend(tmp_path: Path, bind: str) -> None:
    config = load(tmp_path, f'[lb.haproxy]\nfrontends = [{{name = "a"}}, {{name = "b", binds = ["{bind}"]}}]')
    assert [frontend.binds for frontend in config.render.frontends] == [("*:80",), (bind,)]


def test_a_template_without_the_check_interval_accepts_only_the_default() -> None:
    template = default_template().replace("config.health_check_interval", "'1s'")
    template = template.replace("backend.health_check_interval", "'1s'")
    Renderer(RenderConfig(health_check_interval="2s"), template)
    with pytest.raises(ConfigError, match="health_check_interval"):
        Renderer(RenderConfig(health_check_interval="3s"), template)


def test_a_parsed_haproxy_table_keeps_its_written_keys() -> None:
    config = parse_haproxy_table({"balance": "first"})
    assert parse_haproxy_table(config).written_keys == ("balance",)


def test_a_template_whose_lines_are_commented_out_runs_with_a_warning(tmp_path):
    (tmp_path / "own.j2").write_text(default_template().replace("timeout {{", "# timeout {{"))
    text = f'[lb]\ntemplate = "{tmp_path}/own.j2"\n[lb.backend.web]\ntimeout_tunnel = "7s"\n'
    (warning,) = prepare_site(load(tmp_path, text), FileOnDisk(None, None)).warnings
    assert warning.startswith("timeout_tunnel in [lb.backend.web] has no effect")
