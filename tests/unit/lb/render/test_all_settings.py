"""A site that uses most settings renders exactly all_settings.cfg, and each setting is validated."""

from pathlib import Path

import pytest

from gossip.errors import ConfigError
from lb.certificates.published import Redirects
from lb.haproxy.config.pages import page_arguments
from lb.haproxy.render.backend_settings import BackendSettings
from lb.haproxy.render.https import Https, HttpsSettings
from lb.haproxy.render.render_config import Frontend, RenderConfig
from lb.haproxy.render.renderer import Renderer
from lb.haproxy.render.routes import parse_routes
from lb.haproxy.render.variables import HostFacts
from lb.policy.plan import PlanConfig, Registration, make_plan

EXPECTED = Path(__file__).with_name("all_settings.cfg")
BACKENDS = {
    "web": BackendSettings(
        health_check="/up", health_check_host="shop.example", health_check_https=True, page_cookie="PAGE"
    ),
    "api": BackendSettings(
        balance="leastconn", health_check_interval="2s", timeout_check="7s", maintenance=True
    ),
    "blog": BackendSettings(sticky_cookie="BLOG", maintenance=True, maintenance_page="/blog.html"),
    "db": BackendSettings(tcp_listen=(":5432",), lines=("default-server fall 9",)),
}
ROUTES = {"*.example": "blog", "*.shop.example": "web", "shop.example": "web", "shop.example/a@b": "api"}


def render() -> str:
    https = HttpsSettings(certificates="/certs", hsts_max_age="365d", hsts_include_subdomains=True)
    names = ("shop.example", "*.shop.example", "not a host")
    config = RenderConfig(
        frontends=(Frontend(), Frontend("api", ("10.0.0.1:81",), "api")),
        routes=parse_routes(ROUTES, BACKENDS),
        backend=BACKENDS,
        https=Https(https, "/list", names, redirects=Redirects(names=names)),
        trusted_proxies=("10.1.0.0/16",),
        proxy_protocol_from=("10.2.0.0/16",),
        error_page_503="/503.html",
        sticky_cookie="SRV",
        defaults_lines=("option forwardfor",),
    )
    pages = {path: page_arguments("Sorry", path) for path in ("/503.html", "/blog.html")}
    servers = [Registration(name, "host", "10.0.0.9", port, 100) for port, name in enumerate(BACKENDS, 8000)]
    plan = make_plan(servers, PlanConfig(backends=tuple(BACKENDS))).plan
    return Renderer(config, host=HostFacts(frozenset({443}), pages)).render(plan).decode()


def test_no_line_changes_unnoticed(tmp_path):
    actual = tmp_path / EXPECTED.name
    actual.write_text(render())
    assert actual.read_text() == EXPECTED.read_text(), f"if the change is intended: cp {actual} {EXPECTED}"


@pytest.mark.parametrize(
    ("settings", "key", "value"),
    [
        (BackendSettings, "health_check", "/up\n"),
        (BackendSettings, "health_check_interval", "1ms"),
        (BackendSettings, "balance", "first\n"),
        (BackendSettings, "sticky_cookie", "a b"),
        (BackendSettings, "timeout_server", "soon"),
        (BackendSettings, "maintenance_page", "/page\n"),
        (BackendSettings, "tcp_listen", (":80 ssl\nuser root",)),
        (RenderConfig, "trusted_proxies", ("everyone",)),
        (RenderConfig, "close_spread_time", "soon"),
        (RenderConfig, "stats_auth", "user:pass\nword"),
        (HttpsSettings, "certificates", "/certs\n"),
    ],
)
def test_an_invalid_value_is_rejected_with_its_key(settings, key, value):
    with pytest.raises(ConfigError, match=key):
        settings(**{key: value})
