"""Which page a backend in maintenance serves."""

import pytest

from lb.haproxy.config.pages import page_arguments
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.render.backend_settings import BackendSettings
from lb.haproxy.render.render_config import RenderConfig
from lb.haproxy.render.renderer import Renderer
from lb.haproxy.render.variables import HostFacts
from tests.unit.lb.render.backend_harness import PLAN

HOST = HostFacts(pages={f"/{name}": page_arguments(f"{name}-page", name) for name in ("own", "general")})


@pytest.mark.parametrize(
    ("own", "general", "text"),
    [
        ("/own", "/general", "own-page"),
        (None, "/general", "general-page"),
        (None, "", "maintenance</h1>"),
    ],
)
def test_own_page_precedes_the_general_error_page_and_the_built_in_page(own, general, text):
    table = BackendSettings(maintenance=True, maintenance_page=own)
    renderer = Renderer(RenderConfig(backend={"api": table}, error_page_503=general), host=HOST)
    proxies = parse_config(renderer.render(PLAN)).proxies
    assert text in proxies["api"].find("http-request", "return", "status", "503").directive
    assert not proxies["web"].is_in_maintenance
