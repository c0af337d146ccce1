"""What a backend's lines mean for a server that restarts, and for a host that vanishes."""

import pytest

from lb.haproxy.backend.traits import read_rules
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.config.parser import server_options
from lb.haproxy.render.backend_settings import BackendSettings
from lb.haproxy.render.managed_block_renderer import ManagedBlockRenderer
from lb.haproxy.render.renderer import RenderConfig, Renderer, default_template
from lb.policy.plan import Backend, Plan
from lb.policy.traffic.inputs import Eject

STICKY = {"sticky_cookie": "ID"}


@pytest.mark.parametrize(
    ("settings", "template_fall", "expected"),
    [
        (STICKY, 5, ("800ms", "4", "4")),
        (STICKY, 2, ("50ms", "2", "3")),
        (STICKY | {"lines": ("retries 3",)}, 5, ("800ms", "4", "3")),
        (STICKY | {"lines": ("default-server fall 5",)}, 5, ("2s", "5", "3")),
        (STICKY | {"wait_for_server": "5s"}, 5, ("50ms", "5", "3")),
        ({"page_cookie": "ID"}, 5, ("50ms", "5", "3")),
        ({"lines": ("balance source",)}, 5, ("50ms", "5", "3")),
    ],
)
def test_only_a_sticky_cookie_without_other_choices_outlasts_a_restart(settings, template_fall, expected):
    template = default_template().replace("fall 5", f"fall {template_fall}")
    renderer = Renderer(RenderConfig(backend={"web": BackendSettings(**settings)}), template)
    proxy = parse_config(renderer.render(Plan((Backend("web", ()),)))).proxies["web"]
    options = server_options(proxy.default_options)
    assert (options["fastinter"], options["fall"], proxy.find("retries").words[1]) == expected


@pytest.mark.parametrize("mode", ["http", "tcp"])
@pytest.mark.parametrize("is_generated", [True, False])
@pytest.mark.parametrize(
    "line", ["fullconn 9", "no option srvtcpka", "srvtcpka-idle 1m", "srvtcpka-cnt 300", "timeout tunnel 1h"]
)
def test_streams_may_be_closed_unless_the_operator_has_chosen_how_long_they_last(mode, is_generated, line):
    if is_generated:
        settings = BackendSettings(lines=(line,), tcp_listen=(":6379",) if mode == "tcp" else None)
        renderer = Renderer(RenderConfig(backend={"db": settings}))
    else:
        text = f"global\nbackend web\nbackend db\n    mode {mode}\n    {line}\n"
        renderer = ManagedBlockRenderer(text.encode(), ["web", "db"], RenderConfig())
    config = parse_config(renderer.render(Plan((Backend("web", ()), Backend("db", ())))))
    assert read_rules(config, {"db": Eject.NEVER})["db"].may_close_streams is (line == "fullconn 9")
