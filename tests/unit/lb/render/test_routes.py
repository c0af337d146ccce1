"""Routes become HAProxy conditions, and a user's text cannot inject anything else into haproxy.cfg."""

import re

import pytest
from hypothesis import example, given
from hypothesis import strategies as st

from gossip.errors import ConfigError
from lb.haproxy.render.render_config import RenderConfig, with_routes
from lb.haproxy.render.renderer import Renderer, default_template
from lb.haproxy.render.routes import (
    MAX_PATH,
    MAX_ROUTES,
    backends_of,
    parse_route_table,
    parse_routes,
)
from lb.haproxy.render.template_check import check_template
from lb.settings.loader import load_lb_config
from tests.unit.lb.render.hostile_text import ROUTE_TEXT

CONDITION = re.compile(
    r"(\{ req\.hdr\(host\)\S+ -m (str|end) [a-z0-9_.-]{1,254} \})?"
    r" ?(\{ var\(txn\.route_path\) -m beg (/([A-Za-z0-9_.~:@+%-]|\\x[0-9A-F]{2})+)+/ \})?"
)
KEY = re.compile(r"route:[a-z0-9_.*-]+:[A-Za-z0-9_.~%/-]*")
HOSTILE = (
    *("a b", "a\nbackend evil", "a\r", 'a"b', "a'b", "a#b", "a{b", "a}b", "{{ 7 * 7 }}", "${HOME}", "a\\b"),
    *(
        "a;b",
        "a,b",
        "a=b",
        "%[env(X)]",
        "-m",
        "-f",
        "-a.example",
        "a..b",
        ".a",
        "",
        "a\x00",
        "a\u2028b",
        "\ud800",
    ),
    *(
        "*example.com",
        "a.*.com",
        "a:81",
        "ftp://a/",
        "http://",
        "//a",
        "[::1]",
        "a" * 64,
        "a." * 127 + "a",
        "ü" * 60,
        "\u202ea",
    ),
)
SITE = {"shop.example.com": "shop", "shop.example.com/api": "api", "shop.example.com/api/v2": "next"}


def parse(table):
    return parse_routes(table, table.values())


def file_for(table):
    """Return haproxy.cfg for `table`, with servers in each backend."""
    config = load_lb_config({"routes": [f"{route}={backend}" for route, backend in table.items()]}, None, {})
    return check_template(Renderer(config.render), config.plan(), str(config.sockets.admin))


@pytest.mark.parametrize("text", HOSTILE, ids=ascii)
def test_invalid_host_is_rejected_in_one_line(text):
    with pytest.raises(ConfigError, match=r"^routes: [^\n]+$"):
        parse({text: "web"})


@pytest.mark.parametrize(
    "path", ["/a b", "/a\n", "/a#", '/"', "/'", "/{", "/a?b", "/%", "/%4", "/a*", "/*/a", "/a;b", "/a\u2028"]
)
def test_invalid_path_is_rejected_in_one_line(path):
    with pytest.raises(ConfigError, match=r"^routes: [^\n]+: a path may have[^\n]+$"):
        parse({f"a.example{path}": "web"})


FRAGMENTS = st.lists(
    st.sampled_from(["a", ".", "*", "/", "%2f", "%25", "%32", "%", "é", ":80", "http://", "=", ",", "=web"])
).map("".join)


@given(
    st.one_of(ROUTE_TEXT, FRAGMENTS).flatmap(
        lambda text: st.sampled_from([text, [f"{text}=web"], {text: "web"}])
    )
)
@example({"Bücher.example/A%20%23": "web"})
def test_any_text_is_rejected_with_advice_or_round_trips_and_stays_one_word(value):
    try:
        table = parse_route_table(value)
    except ValueError as error:
        message = str(error)
    else:
        assert parse_route_table(table) == table
        assert all(CONDITION.fullmatch(route.condition) for route in parse(table))
        assert all(KEY.fullmatch(route.key) for route in parse(table))
        return
    assert message.isprintable()
    assert "write " in message


def test_the_order_in_which_routes_are_written_does_not_matter():
    table = {**SITE, "*": "web", "b.example": "shop", "*/status": "api"}
    assert file_for(table) == file_for(dict(reversed(table.items())))
    assert backends_of(table) == ("web", "api", "next", "shop")
    assert backends_of(SITE) == ("api", "next", "shop")


@given(
    st.sampled_from(["shop.example.com", "*.example.com", "xn--tda.example"]),
    st.sampled_from(["{}", "http://{}", "HTTPS://{}", "{}:443", "https://{}.:80", " {}"]),
    st.sampled_from([str.lower, str.upper, lambda host: host.replace("xn--tda", "ü")]),
    st.sampled_from(["/api/caf%C3%A9", "/api/caf%c3%a9", "/%61pi/café", "//api/./x/../café"]),
    st.sampled_from(["", "/", "/*", "/**"]),
    st.sampled_from(["{}=a", "{} = a", '"{}" = "a"', '{{"{}": "a"}}', "{0}=a,\r\n{0}=a"]),
)
def test_every_spelling_gives_the_same_route(host, host_form, respell, path, end, entry):
    text = entry.format(host_form.format(respell(host)) + path + end)
    assert parse_route_table(text) == {f"{host}/api/caf%C3%A9": "a"}


@pytest.mark.parametrize(("text", "route"), [("/api", "*/api"), ("/", "*"), ("/*", "*"), ("*:80/", "*")])
def test_route_without_a_host_applies_to_every_host(text, route):
    assert parse_route_table([f"{text}=a"]) == {route: "a"}


@pytest.mark.parametrize(
    "value",
    [
        ["a.example=web", "a.example=api"],
        "A.example=web,https://a.example/=api",
        '{"a.example": "web", "a.example": "api"}',
        {"ü.example/b/": "web", "xn--tda.example/%62": "api"},
    ],
)
def test_route_with_two_backends_is_rejected(value):
    with pytest.raises(ValueError, match="is given twice, for 'web' and for 'api'"):
        parse_route_table(value)


def test_length_of_a_path_is_limited():
    assert parse({"/" + "a" * (MAX_PATH - 1): "web"})
    with pytest.raises(ConfigError, match=f"at most {MAX_PATH}"):
        parse({"/" + "a" * MAX_PATH: "web"})


def test_route_to_an_unknown_backend_is_rejected():
    with pytest.raises(ConfigError, match="leads to 'nowhere', which is not in backends"):
        parse_routes({"a.example": "nowhere"}, ("web",))


def test_the_number_of_routes_is_limited():
    table = {f"{number}.example": "web" for number in range(MAX_ROUTES)}
    assert len(parse(table)) == MAX_ROUTES
    with pytest.raises(ConfigError, match=f"{MAX_ROUTES + 1} exceed the limit"):
        parse({**table, "more.example": "web"})


def test_the_number_of_rules_does_not_grow_with_the_routes():
    def rules(count):
        forms = ("{}.example", "{}.example/api", "*.{}.example", "*.{}.a.example/api", "/{}")
        content = file_for({forms[number % 5].format(number): f"b{number % 10}" for number in range(count)})
        return re.findall(rb"(?m)^ +(?:acl|http-request|use_backend) .*", content)

    assert rules(MAX_ROUTES) == rules(10)


@pytest.mark.parametrize(
    "template", ["{{ digest }}", "{{ route_lookup|join|safe }}", "{{ route_table|join|safe }}"]
)
def test_template_that_ignores_routes_is_rejected(template):
    config = with_routes(RenderConfig(), parse(SITE))
    Renderer(config, default_template())
    with pytest.raises(ConfigError, match="routes have no effect on the template"):
        Renderer(config, template)


@pytest.mark.parametrize(
    ("table", "message"),
    [
        ({"shop": {"example": {"com": "web"}}}, r'write hosts in \[lb.routes\] in quotes: "shop\.'),
        ({"shop.example.com": ["web", "api"]}, "write the name of one backend"),
        ({"shop.example.com": ""}, "write the name of one backend"),
    ],
)
def test_route_whose_value_is_not_a_backend_name_is_rejected(table: dict[str, object], message: str) -> None:
    with pytest.raises(ValueError, match=message):
        parse_route_table(table)
