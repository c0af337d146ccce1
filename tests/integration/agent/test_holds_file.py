"""Saved holds survive a restart of the agent. Only failures survive a reboot."""

import json

import pytest
import trio
from msgspec.structs import replace

from gossip.agent.state.holds_file import holds_path, restore_tags, save_tags
from gossip.drain.holds import Hold, Kind, Phase, Target, holds_in, with_holds
from tests.integration.agent.harness import running

DRAIN = Hold("a", Kind.DRAIN, Phase.RUNNING, 1, (Target("web"),))
WAITING = Hold("b", Kind.DEPLOY, Phase.WAITING, 2, (Target("web"),))
RUNNING = Hold("c", Kind.DEPLOY, Phase.RUNNING, 3, (Target("api", "81"),))


def write_holds(path, holds):
    save_tags(path, with_holds({}, holds))


def read_holds(path):
    return holds_in(restore_tags(path, {}))


@pytest.fixture
def path(tmp_path):
    path = holds_path({"XDG_RUNTIME_DIR": str(tmp_path)}, "web-1", "127.0.0.1:7946")
    write_holds(path, [DRAIN, WAITING, RUNNING])
    return path


def test_holds_go_to_shared_memory_without_a_writable_runtime_directory(tmp_path, monkeypatch):
    monkeypatch.setattr("gossip.agent.state.holds_file.SHARED_MEMORY", str(tmp_path))
    path = holds_path({"XDG_RUNTIME_DIR": str(tmp_path / "missing")}, "web-1", "127.0.0.1:7946")
    write_holds(path, [DRAIN])
    assert (path.parent.parent, read_holds(path)) == (tmp_path, [DRAIN])


def test_holds_are_read_back_until_they_end(path):
    assert read_holds(path) == [DRAIN, WAITING, RUNNING]
    write_holds(path, [])
    assert (read_holds(path), list(path.parent.iterdir())) == ([], [])


def test_after_a_reboot_only_a_deploy_whose_command_had_started_remains(path):
    path.write_text(json.dumps(json.loads(path.read_text()) | {"boot": "an earlier boot"}))
    assert read_holds(path) == [RUNNING.in_phase(Phase.FAILED)]


def test_releases_and_the_details_of_a_failure_survive_a_reboot(path):
    tags = with_holds(
        {"svc.web": "80", "rel.web": "v42"},
        [replace(WAITING, exempt=("web",)).failed("the command exited with 1")],
    )
    save_tags(path, tags | {"other": "tag"})
    path.write_text(json.dumps(json.loads(path.read_text()) | {"boot": "an earlier boot"}))
    assert restore_tags(path, {"svc.web": "80"}) == tags


def test_baseline_that_version_0_12_has_stored_is_dropped(path):
    saved = json.loads(path.read_text())
    path.write_text(json.dumps(saved | {"holds": {"rel.web": "v42", "baseline.web": "+9f04c1 3b7a20"}}))
    assert restore_tags(path, {"svc.web": "80"}) == {"svc.web": "80", "rel.web": "v42"}


def test_tags_file_loses_a_baseline_but_keeps_an_operators_tag_with_that_prefix(path):
    tags = {"baseline.web": "+9f04c1 3b7a20", "baseline.os": "debian-12"}
    assert restore_tags(path, tags).keys() & tags.keys() == {"baseline.os"}


def test_operators_tag_with_a_commit_id_is_no_baseline(path):
    assert "baseline.commit" in restore_tags(path, {"baseline.commit": "4e766238a1b2"})


@pytest.mark.parametrize(
    "content",
    [b"", b"\xff", b"[]", b"{}", b'{"holds": 1}', b'{"holds": {"hold.a": []}}', b"[" * 4000],
    ids=lambda content: repr(content[:30]),
)
def test_a_damaged_file_has_no_holds(path, content):
    path.write_bytes(content)
    assert read_holds(path) == []


def test_a_directory_that_other_users_can_write_to_is_not_used(path):
    path.parent.chmod(0o777)
    assert read_holds(path) == []
    with pytest.raises(PermissionError):
        write_holds(path, [DRAIN])


async def test_agent_ends_the_hold_of_a_waiting_deploy_whose_process_has_died(autojump_clock):
    async with running("a", "127.1.83.2") as a:
        a.tags.replace(with_holds({}, [WAITING]))
        assert holds_in(a.driver.node.tags) == [WAITING]
        await trio.sleep(60)
        assert holds_in(a.driver.node.tags) == []
