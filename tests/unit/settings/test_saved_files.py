"""Each kind of file that people write has the same content however their editor saves it."""

import json

import pytest

from gossip.agent.config.sources import load_config
from gossip.agent.state.key_file import read_key_file
from gossip.cli.main import run
from gossip.errors import ConfigError
from lb.settings.loader import load_lb_config

KEY = "AAECAwQFBgcICQoLDA0ODw=="


def scenario_result(path, capsys):
    assert run(["sim", "run", str(path)]) == 0
    return capsys.readouterr().out.partition(",")[0]


KINDS = {
    "agent.toml": (
        '# Größe\nnode_name = "web-1"\n[tags]\nsite = "Köln"\n',
        lambda path, _: (config := load_config({}, [path], {})).node_name + config.tags["site"],
        "web-1Köln",
    ),
    "lb.toml": (
        '[lb]\nbackends = [\n  "api",\n]\n[lb.haproxy]\nglobal_lines = ["description Köln"]\n',
        lambda path, _: load_lb_config({}, path, {}).render.global_lines,
        ("description Köln",),
    ),
    "serf.json": (
        '{\n  "tags": {"site": "Köln"}\n}\n',
        lambda path, _: load_config({}, [path], {}).tags,
        {"site": "Köln"},
    ),
    "tags.json": (
        '{\n  "site": "Köln"\n}\n',
        lambda path, _: load_config({"tags_file": str(path)}, [], {}).tags,
        {"site": "Köln"},
    ),
    "key": (
        f"{KEY}\n",
        lambda path, _: load_config({"encrypt_file": str(path)}, [], {}).encrypt_key,
        KEY,
    ),
    "keyring.json": (
        json.dumps([KEY], indent=2),
        lambda path, _: read_key_file(path).keys,
        (bytes(range(16)),),
    ),
    "template.j2": (
        "# Köln\nglobal\n",
        lambda path, _: load_lb_config({"template": str(path)}, None, {}).read_template(),
        "# Köln\nglobal\n",
    ),
    "scenario.toml": ('name = "Köln"\nnodes = 3\nseed = 7\nduration = 1.0\n', scenario_result, "seed 7"),
}
WAYS = {
    "with a mark": lambda text: text.encode("utf-8-sig"),
    "line ends of Windows": lambda text: text.replace("\n", "\r\n").encode(),
    "line ends of an old Mac": lambda text: text.replace("\n", "\r").encode(),
}


@pytest.mark.parametrize("way", WAYS)
@pytest.mark.parametrize("kind", KINDS)
def test_a_file_means_the_same_however_it_is_saved(tmp_path, capsys, kind, way):
    text, read, value = KINDS[kind]
    path = tmp_path / kind
    path.write_bytes(WAYS[way](text))
    assert read(path, capsys) == value


@pytest.mark.parametrize("encoding", ["utf-16", "utf-16-le"])
@pytest.mark.parametrize("kind", [kind for kind in KINDS if kind != "scenario.toml"])
def test_file_in_another_encoding_is_rejected_with_a_remedy(tmp_path, capsys, kind, encoding):
    text, read, _ = KINDS[kind]
    path = tmp_path / kind
    path.write_bytes(text.encode(encoding))
    with pytest.raises(ConfigError, match=rf"{kind}: it is not UTF-8 text: .* \(save it as UTF-8\)"):
        read(path, capsys)
