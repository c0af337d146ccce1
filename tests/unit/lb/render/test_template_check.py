"""A template is test-rendered with sample servers before it replaces a working template."""

import pytest

from gossip.errors import ConfigError
from lb.haproxy.config.parser import configured_servers
from lb.haproxy.render.render_config import RenderConfig
from lb.haproxy.render.renderer import Renderer, default_template
from lb.haproxy.render.template_check import HOSTS, check_template
from lb.policy.plan import PlanConfig

SOCKET = "/run/haproxy/admin.sock"
LONG = PlanConfig(backends=("a" * 63, "a" * 62 + "b", "web"))


def tried(template: str, config: PlanConfig = LONG) -> bytes:
    return check_template(Renderer(RenderConfig(), template), config, SOCKET)


def test_each_backend_gets_servers() -> None:
    found = configured_servers(tried(default_template()))
    assert len(found) == len(HOSTS) * len(LONG.backends)


@pytest.mark.parametrize(
    ("old", "new", "words"),
    [
        ("server.address", "server.adress", "has no attribute 'adress'"),
        ("    balance {{", "{% if backend.servers %}{{ 1 }}{% endif %}    balance {{", "depends on members"),
        ("}} check\n", "}} check ssl\n", "put it into default-server"),
        (
            "stats socket",
            "# stats socket",
            "add 'stats socket /run/haproxy/admin.sock",
        ),
        ("level admin", "level operator", "no admin socket"),
        ("{{ config.admin_socket }}", "/run/other.sock", "no admin socket"),
    ],
)
def test_broken_template_is_rejected(old: str, new: str, words: str) -> None:
    assert old in default_template()
    with pytest.raises(ConfigError, match=words):
        tried(default_template().replace(old, new))


@pytest.mark.parametrize(
    "words",
    ["cookie {{ server.name }}", "port 81", "track web/x", "backup # the owner's comment"],
)
def test_server_line_may_contain_per_server_values(words: str) -> None:
    template = default_template().replace("}} check\n", f"}}}} check {words}\n")
    assert words.partition(" ")[0].encode() in tried(template)


@pytest.mark.parametrize("path", ["unix@/run/haproxy/admin.sock", '"/run/haproxy/admin.sock"'])
def test_the_socket_may_be_written_in_other_ways(path: str) -> None:
    assert tried(default_template().replace("{{ config.admin_socket }}", path))
