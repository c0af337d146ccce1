"""The lines of `wait_for_server`, in a generated file and in the operator's own file."""

import pytest

from gossip.errors import ConfigError
from lb.haproxy.config.wait_for_server import loads_script, wait_rule
from lb.haproxy.render.backend_settings import BackendSettings
from lb.haproxy.render.managed_block_renderer import ManagedBlockRenderer
from lb.haproxy.render.renderer import RenderConfig, Renderer, default_template
from tests.unit.lb.render.sample_configs import ORDINARY, plan

WAITING = RenderConfig(wait_for_server="30s")


def generated(config: RenderConfig) -> bytes:
    return Renderer(config).render(plan("a", backend="web"))


def own_file(config: RenderConfig) -> bytes:
    return ManagedBlockRenderer(ORDINARY.encode(), ("nodes",), config).render(plan("a"))


@pytest.mark.parametrize("render", [generated, own_file])
def test_script_is_loaded_only_if_a_backend_waits(render):
    assert not loads_script(render(RenderConfig()))
    assert loads_script(render(WAITING))
    assert wait_rule(30).encode() in render(WAITING)


@pytest.mark.parametrize("render", [generated, own_file])
def test_backend_can_turn_the_wait_off(render):
    off = BackendSettings(wait_for_server="off")
    config = RenderConfig(wait_for_server="30s", backend={"nodes": off, "web": off})
    assert wait_rule(30).encode() not in render(config)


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
