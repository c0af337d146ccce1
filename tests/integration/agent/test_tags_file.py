"""The tags file uses Serf's format, is kept up to date, and is written atomically."""

import json
import stat

import pytest
from msgspec.structs import replace

from gossip.agent.config.sources import load_config
from gossip.agent.state import holds_file
from gossip.agent.state.tags_file import read_tags_file, write_tags_file
from gossip.agent.tasks.reload import Reloader
from gossip.drain.holds import Hold, Kind, Phase, Target, with_holds
from gossip.errors import ConfigError
from tests.integration.agent.harness import ipc, running
from tests.integration.agent.real_serf_harness import serf, serf_agent


def load(**flags):
    return load_config({"node_name": "a"} | flags, [], {})


def test_the_file_is_written_as_serf_writes_it_and_only_its_owner_may_read_it(tmp_path):
    path = tmp_path / "tags.json"
    write_tags_file(path, {"b": "2", "a": "é"})
    assert path.read_text() == '{\n  "a": "é",\n  "b": "2"\n}'
    assert stat.S_IMODE(path.stat().st_mode) == 0o600
    assert read_tags_file(path) == {"a": "é", "b": "2"}
    assert list(tmp_path.iterdir()) == [path]


def test_a_file_that_is_not_there_yet_has_no_tags(tmp_path):
    assert load(tags_file=str(tmp_path / "none")).tags == {}


def test_the_tags_of_an_agent_are_those_in_the_file(tmp_path):
    path = tmp_path / "tags.json"
    path.write_text('{"role": "web"}')
    assert load(tags_file=str(path)).tags == {"role": "web"}


def test_drained_service_is_undrained_after_a_restart(tmp_path):
    path = tmp_path / "tags.json"
    path.write_text('{"out.web": "8001", "out:role": "backend", "out.dc": "eu", "svc.api": "8002"}')
    tags = {"svc.web": "8001", "role": "backend", "out.dc": "eu", "svc.api": "8002"}
    assert load(tags_file=str(path)).tags == tags


@pytest.mark.parametrize("flags", [{"tags": ["a=1"]}, {"role": "a"}])
def test_a_tags_file_excludes_other_tags(tmp_path, flags):
    name = "a" if "tags" in flags else "role"
    with pytest.raises(ConfigError) as caught:
        load(tags_file=str(tmp_path / "tags.json"), **flags)
    assert str(caught.value) == f"tags_file is given, and so are tags ({name}): put them into the file"


@pytest.mark.parametrize(
    ("text", "reason"),
    [
        ("[]", "cannot use tags_file {}: expected a JSON object of texts"),
        ('{"a": 1}', "cannot use tags_file {}: expected a JSON object of texts"),
        ("", "tags_file {} is not valid JSON: it is empty"),
        ('{"a":', "tags_file {} is not valid JSON: expecting value (line 1, column 6)"),
        ("[" * 100_000, "tags_file {} is not valid JSON: nested too deeply"),
    ],
)
def test_file_that_is_not_an_object_of_strings_is_rejected(tmp_path, text, reason):
    path = tmp_path / "tags.json"
    path.write_text(text)
    with pytest.raises(ConfigError) as caught:
        load(tags_file=str(path))
    assert str(caught.value) == reason.format(path)


def test_a_tag_that_is_null_is_empty_as_under_serf(tmp_path):
    path = tmp_path / "tags.json"
    path.write_text('{"a": null}')
    assert load(tags_file=str(path)).tags == {"a": ""}


def test_tags_in_the_file_that_are_too_long_are_rejected(tmp_path):
    path = tmp_path / "tags.json"
    path.write_text(json.dumps({"k": "v" * 600}))
    with pytest.raises(ConfigError, match="exceeds limit of 512 bytes"):
        load(tags_file=str(path))


async def test_changed_tags_are_written_to_the_file(tmp_path):
    path = tmp_path / "tags.json"
    write_tags_file(path, {"a": "1"})
    async with running("a", "127.1.77.1", tags_file=str(path)) as a, ipc(a) as client:
        assert await client.ask("tags", 2, {"Tags": {"b": "2"}, "DeleteTags": ["a"]}) == ""
        assert read_tags_file(path) == a.driver.node.tags == {"b": "2"}


@pytest.mark.parametrize(("kind", "phase"), [(Kind.DRAIN, Phase.RUNNING), (Kind.DEPLOY, Phase.DRAINING)])
async def test_with_a_tags_file_a_reboot_still_ends_a_drain(tmp_path, monkeypatch, kind, phase):
    path, serving = tmp_path / "tags.json", {"svc.web": "80"}
    drained = with_holds(serving, [Hold("abc123", kind, phase, 1, (Target("web"),))])
    write_tags_file(path, serving)
    settings = {"bind": "127.1.77.6:7946", "tags_file": str(path)}
    async with running("a", "127.1.77.6", **settings) as a, ipc(a) as client:
        assert await client.ask("tags", 2, {"Tags": drained, "DeleteTags": ["svc.web"]}) == ""
        assert a.driver.node.tags == drained
    monkeypatch.setattr(holds_file, "boot_id", lambda: "the next boot")
    async with running("a", "127.1.77.6", **settings) as a:
        assert a.driver.node.tags == serving


async def test_tags_that_are_too_long_change_neither_the_file_nor_the_agent(tmp_path):
    path = tmp_path / "tags.json"
    write_tags_file(path, {"a": "1"})
    async with running("a", "127.1.77.2", tags_file=str(path)) as a, ipc(a) as client:
        assert "exceeds limit of 512" in await client.ask("tags", 2, {"Tags": {"k": "v" * 600}})
        assert read_tags_file(path) == a.driver.node.tags == {"a": "1"}


async def test_tags_that_cannot_be_saved_are_not_advertised(tmp_path):
    path = tmp_path / "none" / "tags.json"
    async with running("a", "127.1.77.3", tags_file=str(path)) as a, ipc(a) as client:
        error = await client.ask("tags", 2, {"Tags": {"b": "2"}})
        assert error == f"tags not changed: cannot write tags_file {path}: no such file or directory"
        assert a.driver.node.tags == {}


@pytest.mark.serf
async def test_a_real_serf_and_ours_read_each_others_files(tmp_path):
    path = tmp_path / "tags.json"
    async with running("a", "127.1.77.4", tags_file=str(path)) as a:
        assert (await serf(a.rpc_address, "tags", "-set", "x=1", "-set", "y=ä<b>"))[0] == 0
    async with serf_agent("s", "127.1.77.5", f"-tags-file={path}") as (_, rpc):
        _, out = await serf(rpc, "members", "-format=json")
        assert json.loads(out)["members"][0]["tags"] == {"x": "1", "y": "ä<b>"}
        assert (await serf(rpc, "tags", "-set", "z=&2", "-delete", "x"))[0] == 0
    assert load(tags_file=str(path)).tags == {"y": "ä<b>", "z": "&2"}


async def test_tags_that_the_agent_has_saved_are_not_a_forgotten_reload(tmp_path):
    path = tmp_path / "tags.json"
    async with running("a", "127.1.77.1", tags_file=str(path)) as a, ipc(a) as client:
        reloader = Reloader(a, lambda: replace(a.config, tags=read_tags_file(path)))
        assert await client.ask("tags", 2, {"Tags": {"a": "1"}, "DeleteTags": []}) == ""
        assert read_tags_file(path) == {"a": "1"}
        assert await reloader.unapplied_edit() == ""
