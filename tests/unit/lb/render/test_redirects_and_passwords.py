"""Routes that lead to a URL, and `basic_auth`: what is rejected, and what stays secret."""

import re

import pytest
from msgspec.structs import replace

from gossip.errors import ConfigError
from gossip.system.original_environment import without_secrets
from lb.api.queries import unified
from lb.cli.printed_settings import explain_balancer
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.files.edit_backup import compare
from lb.haproxy.files.origin import FileOnDisk
from lb.haproxy.render.backend_settings import BackendSettings
from lb.haproxy.render.basic_auth import MAX_ENTRIES, protected_paths
from lb.haproxy.render.https import Https, HttpsSettings
from lb.haproxy.render.renderer import Renderer, default_template
from lb.haproxy.render.routes import (
    MAX_REDIRECTS,
    linear_lookup,
    parse_route_table,
    parse_routes,
    unrouted_paths,
    unrouted_redirect_hosts,
)
from lb.policy.plan import make_plan
from lb.settings.loader import conflict_warnings, explained_lb_config, load_settings
from lb.site.load import prepare_site
from lb.status.lost_passwords import warn_about_lost_passwords

OLD_TEMPLATE = default_template().replace("backend.rules", "[]").replace("route_lookup", "[]")
WWW = "a.example=web,www.a.example=https://a.example"
AUTH, PATHS = "BACKEND_WEB_BASIC_AUTH", "BACKEND_WEB_BASIC_AUTH_PATHS"


@pytest.fixture
def load(tmp_path):
    def load(template="", **variables):
        flags = {"config_path": f"{tmp_path}/haproxy.cfg", "master_socket": f"{tmp_path}/m"}
        if template:
            (tmp_path / "template").write_text(template)
            flags["template"] = f"{tmp_path}/template"
        environ = {f"GOSSIP_LB_{name}": value for name, value in variables.items()}
        return explained_lb_config(flags, None, environ)

    return load


def render(merged):
    site = prepare_site(merged.config, FileOnDisk(None, None))
    return site.renderer.render(make_plan([], site.plan).plan)


def test_a_url_is_not_a_backend(load):
    config = load(ROUTES="a.example=web,b.example=HTTPS://München.example:444/x/").config
    assert config.routes["b.example"] == "https://xn--mnchen-3ya.example:444/x"
    assert config.backends == tuple(config.render.backend) == ("web",)


@pytest.mark.parametrize(
    "url",
    [
        *("ftp://b", "//b", "/b", "https://", "https://*.b", "https://u@b", "https://b:0", "https://b/?c"),
        *("https://b#c", "https://%[hdr(x)]", "https://b/%[url]", "https://b/a b", "https://b\nc"),
    ],
)
def test_an_invalid_url_is_rejected(url):
    with pytest.raises(ValueError, match="write"):
        parse_route_table({"a": url})


def test_a_redirect_cannot_replace_a_path():
    with pytest.raises(ValueError, match="keeps the whole path"):
        parse_route_table("a/old=https://b/new")


@pytest.mark.parametrize(
    "routes",
    [
        *("a=https://A.:443/", "a=http://a/x", "*=https://a", "*.a=https://b.c.a", "a=web,a/x=https://a"),
        *("a=https://b,b=https://a", "a=https://b,b=web,b/x=https://a", "*=https://a,a/x=web"),
    ],
)
def test_a_redirect_loop_is_rejected(routes):
    with pytest.raises(ValueError, match="redirects in a loop"):
        parse_route_table(routes)


def test_redirects_that_end_are_accepted_up_to_the_limit():
    assert parse_route_table("a=https://a/app,a/app=web,*.b=https://b")
    chain = {f"h{n}": f"https://h{n + 1}" for n in range(MAX_REDIRECTS)}
    assert parse_route_table(chain)
    with pytest.raises(ValueError, match="loop"):
        parse_route_table(chain | {"first": "https://h0"})


@pytest.mark.parametrize("lines", [(), ("stats socket /s level user",)])
def test_only_plain_http_requests_are_looked_up_twice(load, lines):
    config = load(ROUTES=WWW).config
    renderer = Renderer(replace(config.render, global_lines=lines, https=Https(HttpsSettings(), "/list")))
    rules = re.findall(rb"http-request redirect .*", renderer.render(make_plan([], config.plan()).plan))
    assert [b"!{ ssl_fc }" in rule for rule in rules] == [True, False]


@pytest.mark.parametrize(
    ("variables", "message"),
    [
        *(({AUTH: text}, "like USER:PASSWORD") for text in ("sesame", "sesame:", ":sesame", "a:sesame\tb")),
        *(({AUTH: "a:sesame", PATHS: path}, "like /a") for path in ("admin", "/a*", "/a%2Fb", "/a?b")),
        ({AUTH: '["a:sesame", "b:sesame"]'}, "one entry on each line"),
        *(({AUTH: f"a:${kind}$05$sesame"}, "not its hash") for kind in ("2y", "apr1", "6")),
        ({"ROUTES": "basic_auth=a:sesame"}, "not a route"),
        ({PATHS: "/admin"}, "no effect without basic_auth"),
        ({AUTH: "a:sesame", "BACKEND_WEB_TCP_LISTEN": ":1"}, "basic_auth needs HTTP"),
        ({AUTH: "a:sesame", "template": OLD_TEMPLATE}, "basic_auth .* has no effect on the template"),
        ({AUTH: "a:sesame", "template": f"{OLD_TEMPLATE}# backend.rules\n"}, "no effect on the template"),
        ({AUTH: "a:sesame", "template": "backend web\n"}, "has no effect on"),
        *(
            ({name: "a:sesame"}, "a password needs")
            for name in ("BASIC_AUTH", "BASICAUTH", "BACKEND_SHOP_BASIC_AUTH")
        ),
        ({"BACKEND_WEB_BASIC_AUHT": "a:sesame"}, "did you mean GOSSIP_LB_BACKEND_WEB_BASIC_AUTH"),
        ({"ROUTES": WWW, "template": OLD_TEMPLATE}, "use route_lookup"),
    ],
)
def test_a_setting_that_cannot_take_effect_is_rejected_without_the_password(load, variables, message):
    with pytest.raises(ConfigError, match=message) as caught:
        render(load(**variables))
    assert "sesame" not in str(caught.value)


@pytest.mark.parametrize("value", ['"a:sesame"', '["a:sesame"]', '{a = "sesame"}'])
@pytest.mark.parametrize(
    "table",
    [
        *("", "[lb]", "[lb.routes]", "[lb.haproxy]", "[lb.https]", "[lb.backend]", "[[lb.backend]]"),
        *(
            "[lb.backends.web]",
            "[lb.backends]",
            "[[lb.routes]]",
            "[backend.web]",
            "[services.web]",
            "[tags.web]",
        ),
    ],
)
def test_a_password_in_the_wrong_table_is_rejected_without_the_password(tmp_path, table, value):
    (tmp_path / "lb.toml").write_text(f"{table}\nbasic_auth = {value}")
    with pytest.raises(ConfigError) as caught:
        load_settings({}, {}, (), tmp_path / "lb.toml", {})
    assert not re.search("sesame|stats_auth", str(caught.value))


def test_a_misspelt_password_in_the_wrong_table_is_not_printed(tmp_path):
    (tmp_path / "lb.toml").write_text('[lb.backends.web]\nbasicauth = "a:sesame"')
    with pytest.raises(ConfigError, match=r"got something else$"):
        explained_lb_config({}, tmp_path / "lb.toml", {})


def test_quotes_from_an_env_file_are_not_part_of_the_password(load):
    assert render(load(**{AUTH: '"a:open sesame"'})) == render(load(**{AUTH: "a:open sesame"}))


@pytest.mark.parametrize(("first", "warns"), [("web", True), ("a.example", False)])
def test_a_redirect_without_its_scheme_gets_a_warning(first, warns):
    warnings = conflict_warnings({}, None, {"GOSSIP_LB_ROUTES": f"a.example={first},www.a.example=a.example"})
    assert any("write https://a.example" in each for each in warnings) is warns


def test_the_number_of_users_is_limited():
    assert BackendSettings(basic_auth=("a:b",) * MAX_ENTRIES)
    with pytest.raises(ConfigError, match="at most"):
        BackendSettings(basic_auth=("a:b",) * (MAX_ENTRIES + 1))


def test_a_password_is_in_no_output(load):
    merged = load(**{AUTH: "a:sesame, '#$\"\nb:sesame", PATHS: "/admin,/café"})
    assert merged.config.backend["web"].basic_auth == ("a:sesame, '#$\"", "b:sesame")
    printed, content = "\n".join(explain_balancer(merged)), render(merged)
    assert "# backend.web.basic_auth is set" in printed
    assert "sesame" not in printed + content.decode()
    assert "+ acl lb.password ..." in compare(render(load()), content)
    assert without_secrets({f"GOSSIP_LB_{AUTH}": "a:b", "OWN_BASIC_AUTH": "c"}) == {"OWN_BASIC_AUTH": "c"}


def test_a_diff_shows_that_a_password_changes_but_not_its_hash(load):
    old, new = (render(load(**{AUTH: f"a:sesame{n}", "STATS_AUTH": f"a:sesame{n}"})) for n in (1, 2))
    diff = unified(old, new, ("now", "next"))
    assert "+    acl lb.password ..." in diff
    assert "+    user a insecure-password ..." in diff
    assert not re.search("sesame|[0-9a-f]{64}", diff)


def protecting(load, paths):
    return parse_config(render(load(**{AUTH: "a:b", PATHS: paths})))


def test_protected_paths_are_read_from_the_file(load):
    assert protected_paths(protecting(load, "/x/café/,/a%20b").proxies["web"]) == ("/a b", "/x/café")
    assert protected_paths(protecting(load, "").proxies["web"]) == ("/",)
    assert protected_paths(parse_config(render(load())).proxies["web"]) == ()


@pytest.mark.parametrize(
    ("before", "after", "lost"),
    [
        *(("/a", "", None), ("", "/", None), ("/a/b", "/A", None), ("/a,/b", "/b", "/a")),
        *(("/ab", "/a", "/ab"), ("/a", "/a/b", "/a"), ("", "/a", "all paths except /a")),
    ],
)
def test_only_paths_that_become_public_get_a_warning(load, before, after, lost):
    warnings = warn_about_lost_passwords(protecting(load, before), protecting(load, after))
    assert re.findall("from (.*);", "".join(warnings)) == ([lost] if lost else [])


@pytest.mark.parametrize(
    ("routes", "unrouted"),
    [
        *(("*=api", []), ("a/API=api", ["/admin"]), ("a/admin/x=api,*.b/api=api", [])),
        *(("*=api,/admin=web", ["/admin"]), ("*=web", ["/admin", "/api/admin"])),
    ],
)
def test_paths_that_reach_another_backend_are_found(routes, unrouted):
    assert [*unrouted_paths(parse_route_table(routes), "api", ["/admin/", "/api/admin"])] == unrouted


@pytest.mark.parametrize(
    ("routes", "hosts"),
    [
        *((WWW, []), ("www.a.example=https://a.example", ["a.example"]), ("b.example=https://a.example", [])),
        *(("*=web,b.example=https://a.example", ["a.example"]), ("*=web,b.example=http://a.example", [])),
    ],
)
def test_own_redirect_targets_without_a_route_are_found(routes, hosts):
    assert [*unrouted_redirect_hosts(parse_route_table(routes))] == hosts


def test_failed_requests_are_printed_only_if_gossip_lb_reads_the_log(load):
    assert b"log-separate-errors" in render(load(START_HAPROXY="yes"))
    assert b"log-separate-errors" not in render(load())


def test_a_macro_cannot_print_an_unsafe_value(load):
    with pytest.raises(ConfigError, match="may not be printed"):
        render(load(default_template().replace("backend.balance", "'a\\nb'")))


def test_routes_without_a_redirect_need_one_rule_each():
    first, last = linear_lookup(parse_routes({"a": "web", "*": "api"}, ("web", "api")))
    assert first.startswith("use_backend web if ")
    assert last == "use_backend api"
