"""The name of a flag is also a key in settings files and an environment variable."""

import json

import pytest

from gossip.agent.config.settings import AgentConfig
from gossip.agent.config.sources import load_config
from gossip.errors import ConfigError
from gossip.settings.merge import merge
from gossip.settings.setting import settings_of
from gossip.settings.source import environment_source, flag_source, toml_source
from lb.settings.config import LbConfig
from lb.settings.loader import load_lb_config

KEY = "AAECAwQFBgcICQoLDA0ODw=="
PREFIXES = {AgentConfig: "GOSSIP_", LbConfig: "GOSSIP_LB_"}
EXAMPLES = {
    "--node": "web-1",
    "--iface": "eth1",
    "--tag": {"zone": "a"},
    "--service": "shop=8001",
    "--encrypt": KEY,
    "--join": "10.0.0.1",
    "--replay": True,
    "--mdns-iface": "eth1",
    "--retry-max": 3,
    "--snapshot": "/var/lib/snapshot",
    "--rejoin": True,
    "--event-handler": "echo a, b",
    "--http-name": "web.example",
    "--trusted-proxy": "10.0.0.0/8",
    "--backend": "nodes",
    "--route": "shop.example=shop",
    "--allow-network": "192.0.2.0/24",
}
RENAMED = [
    pytest.param(kind, item, id=item.setting.flag)
    for kind in PREFIXES
    for item in settings_of(kind).values()
    if len(item.keys) > 1
]


def from_file(tmp_path, text, load=lambda path: load_config({}, [path], {})):
    path = tmp_path / "a.toml"
    path.write_text(text)
    return load(path)


@pytest.mark.parametrize(("kind", "item"), RENAMED)
def test_key_and_variable_named_after_a_flag_mean_what_the_flag_means(kind, item, tmp_path):
    value = EXAMPLES[item.setting.flag]
    key = item.setting.flag[2:].replace("-", "_")
    text, toml = ("zone=a", '{zone = "a"}') if isinstance(value, dict) else (str(value), json.dumps(value))
    by_flag = merge(kind, [flag_source(kind, {item.name: [text] if item.is_repeatable else text})]).config
    assert by_flag != kind()
    assert merge(kind, [toml_source(kind, tmp_path, f"{key} = {toml}")]).config == by_flag
    for name in (key, item.name):
        environ = {PREFIXES[kind] + name.upper(): text}
        assert merge(kind, [environment_source(kind, environ, PREFIXES[kind])]).config == by_flag


def test_no_two_settings_share_a_variable():
    names = [
        name
        for kind, prefix in PREFIXES.items()
        for item in settings_of(kind).values()
        for name in item.variables(prefix)
    ]
    assert len(names) == len(set(names))


def test_two_variables_with_different_values_are_rejected_without_showing_them():
    with pytest.raises(ConfigError) as caught:
        load_config({}, [], {"GOSSIP_ENCRYPT_KEY": KEY, "GOSSIP_ENCRYPT": KEY.lower()})
    assert str(caught.value) == (
        "environment variable GOSSIP_ENCRYPT is the same setting as GOSSIP_ENCRYPT_KEY, but has a different "
        "value: remove one of them, or make it empty"
    )


def test_two_keys_with_different_values_are_rejected(tmp_path):
    with pytest.raises(ConfigError, match=r"a\.toml: node is the same setting as node_name, but"):
        from_file(tmp_path, 'node_name = "a"\nnode = "b"')


@pytest.mark.parametrize(("node", "node_name"), [("a", "a"), ("a", ""), ("", "a")])
def test_equal_or_empty_value_under_the_other_name_is_accepted(node, node_name):
    assert load_config({}, [], {"GOSSIP_NODE": node, "GOSSIP_NODE_NAME": node_name}).node_name == "a"


def test_later_source_wins_whichever_name_it_uses(tmp_path):
    config = from_file(
        tmp_path, 'node_name = "a"', lambda path: load_config({}, [path], {"GOSSIP_NODE": "b"})
    )
    assert config.node_name == "b"


def test_error_names_the_key_as_it_was_written(tmp_path):
    with pytest.raises(ConfigError, match=r"a\.toml: retry_max: expected at least 0"):
        from_file(tmp_path, "retry_max = -1")


def test_tags_may_have_the_names_of_flags(tmp_path):
    assert from_file(tmp_path, '[tags]\nnode = "a"\nservice = "b"').tags == {"node": "a", "service": "b"}


def test_secret_below_the_table_tag_is_not_sent_as_a_tag(tmp_path):
    with pytest.raises(ConfigError, match=r"encrypt is below \[tag\], where it does not set encrypt_key"):
        from_file(tmp_path, f'[tag]\nzone = "a"\nencrypt = "{KEY}"')


def test_backend_names_the_backends_unless_it_is_a_table(tmp_path):
    def load(path):
        return load_lb_config({}, path, {})

    assert from_file(tmp_path, '[lb]\nbackend = ["a", "b"]', load).backends == ("a", "b")
    config = from_file(tmp_path, '[lb]\nbackends = ["a"]\n[lb.backend.a]\nhealth_check = "/up"', load)
    assert (config.backends, list(config.backend)) == (("a",), ["a"])


def test_kubernetes_links_of_a_service_named_gossip_do_not_set_the_service():
    links = {"GOSSIP_SERVICE_HOST": "10.0.0.1", "GOSSIP_SERVICE_PORT": "7946"}
    assert load_config({}, [], links | {"GOSSIP_SERVICE": "shop=8001"}).tags == {"svc.shop": "8001"}


@pytest.mark.parametrize(
    ("text", "advice"),
    [('[lb]\nnode = "a"', "move it to the top of the file"), ('route = "*=web"', "move it below")],
)
def test_flag_name_in_the_wrong_part_of_the_file_is_pointed_to_the_right_part(text, advice, tmp_path):
    with pytest.raises(ConfigError, match=advice):
        from_file(tmp_path, text, lambda path: load_lb_config({}, path, {}))
