"""Real HAProxy accepts every valid route, and sends each request to the backend of its route."""

from pathlib import Path

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st
from msgspec.structs import replace

from gossip.errors import ConfigError
from gossip.serf.members import MemberStatus
from lb.haproxy.api.command_socket import CommandSocket
from lb.haproxy.render.render_config import RenderConfig, with_routes
from lb.haproxy.render.renderer import Renderer, default_template
from lb.haproxy.render.routes import parse_routes
from lb.policy.plan import MemberFact, plan_members
from lb.settings.loader import load_lb_config
from tests.support import haproxy_program
from tests.support.http_client import request_async
from tests.support.real_haproxy import HOST, HAProxySite, free_port, web_servers
from tests.unit.lb.render.hostile_text import ROUTE_TEXT

pytestmark = pytest.mark.haproxy

SITE = {"shop.example.com": "shop", "shop.example.com/api": "api", "shop.example.com/api/v2": "next"}
ROUTE_PATTERN = st.from_regex(
    r"[a-z0-9_]([a-z0-9._-]{0,9}[a-z0-9])?(/[A-Za-z0-9_.~:@+%-]{1,5}){0,2}/?", fullmatch=True
)


def parse(table):
    return parse_routes(table, table.values())


@settings(max_examples=20, deadline=None)
@given(
    table=st.dictionaries(
        st.one_of(ROUTE_PATTERN, ROUTE_TEXT), st.sampled_from(["web", "api"]), min_size=1, max_size=30
    )
)
def test_haproxy_accepts_every_route_that_passes_validation(tmp_path_factory, table):
    accepted = {}
    for route, backend in table.items():
        try:
            parse(accepted | {route: backend})
        except ConfigError:
            continue
        accepted[route] = backend
    config = RenderConfig(stats_bind=None, admin_socket="/tmp/a.sock")
    if accepted:
        config = with_routes(config, parse(accepted))
    plan = plan_members([], load_lb_config({"backends": ("web", "api")}, None, {}).plan()).plan
    path = tmp_path_factory.getbasetemp() / "routes.cfg"
    path.write_bytes(Renderer(config).render(plan))
    done = haproxy_program.check(path)
    assert done.returncode == 0, done.stderr


async def answer(site: HAProxySite, host: str, path: str = "/") -> str:
    """Return the status code and the name of the server that responded."""
    response = await request_async((HOST, site.port), path, {"Host": host})
    return f"{response.status} {response.text.strip()}"


@pytest.mark.trio
@pytest.mark.parametrize("fallback", [None, "web"])
async def test_each_request_gets_to_the_backend_of_its_host_and_longest_path(
    site: HAProxySite, fallback: str | None
) -> None:
    table = {**SITE, "bücher.example": "web", "*/status": "api"} | ({"*": fallback} if fallback else {})
    file = site.directory / "lb.toml"
    lines = [f'"{route}" = "{backend}"\n' for route, backend in table.items()]
    file.write_text(f'[lb]\nbackend_tag = "for"\n[lb.routes]\n{"".join(lines)}')
    flags = {"listen": (f"{HOST}:{site.port}",), "stats_bind": "", "admin_socket": str(site.sockets.admin)}
    config = load_lb_config({**flags, "state_file": str(site.sockets.state_file)}, Path(file), {})
    async with web_servers("shop", "api", "next", "web") as ports:
        facts = [
            MemberFact(name, MemberStatus.ALIVE, HOST, {"role": "backend", "port": str(port), "for": name})
            for name, port in ports.items()
        ]
        rules = replace(config.plan(), allow_loopback=True)
        content = Renderer(config.render).render(plan_members(facts, rules).plan)
        async with site.running(content):
            found = {
                route: await answer(site, *route)
                for route in (
                    *(
                        ("shop.example.com", path)
                        for path in ("/", "/api", "/api/", "/api/v2?x", "/apis", "/API")
                    ),
                    *(("SHOP.example.com.:8080", path) for path in ("/x", "/api/x")),
                    *(
                        ("xn--bcher-kva.example", "/"),
                        ("other.example", "/status"),
                        ("other.example", "/api"),
                    ),
                )
            }
    names = [text.removeprefix("200 ") for text in found.values()]
    assert names[:10] == ["shop", "api", "api", "next", "shop", "shop", "shop", "api", "web", "api"]
    assert names[10] == (fallback or "404 No route leads from this host and path to a backend.")


@pytest.mark.trio
@pytest.mark.parametrize("level", [" level user", " level operator", ""])
@pytest.mark.parametrize("is_in_template", [False, True])
async def test_monitoring_socket_cannot_read_the_password_from_the_route_map(
    site: HAProxySite, level: str, is_in_template: bool
) -> None:
    path = site.directory / "monitoring.sock"
    line, template = f"stats socket {path}{level}", default_template()
    config = replace(site.render_config, stats_bind=f"{HOST}:{free_port()}", stats_auth="admin:secret")
    if is_in_template:
        template = template.replace("\nglobal\n", f"\nglobal\n    {line}\n")
    else:
        config = replace(config, global_lines=(line,))
    site.renderer = Renderer(with_routes(config, parse({"a.example/api": "web"})), template)
    async with web_servers("a") as ports, site.running(site.content(ports)):
        assert await answer(site, "a.example", "/x/../api") == "200 a"
        assert (await answer(site, "a.example", "/apis")).startswith("404")
        assert "secret" not in await CommandSocket(path).ask(f"show map {site.config}")
