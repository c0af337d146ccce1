"""Renders one backend, and picks out the lines that protect it."""

from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.render.backend_settings import BackendSettings
from lb.haproxy.render.managed_block_renderer import ManagedBlockRenderer, Protection
from lb.haproxy.render.render_config import RenderConfig
from lb.haproxy.render.renderer import Renderer
from lb.policy.plan import PlanConfig, make_plan

PLAN = make_plan([], PlanConfig(backends=("web", "api"))).plan


def protection(*lines: str, defaults: str = "mode http", **settings) -> Protection:
    text = f"defaults\n    {defaults}\nbackend nodes\n" + "".join(f"    {line}\n" for line in lines)
    return ManagedBlockRenderer(text.encode(), ("nodes",), RenderConfig(**settings)).protections["nodes"]


STICKY = {"sticky_cookie": "SRV"}
WAITS = {"wait_for_server": "30s"}


def generated(own, **general):
    config = RenderConfig(backend={"api": BackendSettings(**own)}, **general)
    return parse_config(Renderer(config).render(PLAN))
