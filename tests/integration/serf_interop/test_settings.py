"""Checks that the same flags and configuration files produce the same member in our agent and in Serf."""

import json

import pytest

from tests.support.agents import OURS, SERF
from tests.support.waiting import eventually

KEY = "AAECAwQFBgcICQoLDA0ODw=="
pytestmark = [pytest.mark.system, pytest.mark.serf]


@pytest.mark.parametrize(
    ("flags", "file"),
    [
        (("-advertise=127.9.9.9",), {}),
        (("-advertise=127.9.9.9:99",), {}),
        (("-advertise=localhost",), {}),
        (("-role=web", "-tag=role=db", "-tag=a=b=c,d"), {}),
        (("-tag=port=81",), {"tags": {"port": "80", "empty": None}, "role": "web"}),
        ((), {"advertise": "127.9.9.9", "tags": {"dc": "eu"}, "log_level": "warn"}),
        ((), {"reconnect_interval": "+200ms", "event_handlers": ["user:=true"], "protocol": 4}),
        ((), {"encrypt_key": "AAECAwQFBgcICQoL\nDA0ODw==\n"}),
    ],
)
def test_same_settings_produce_the_same_member(cluster, tmp_path, flags, file):
    path = tmp_path / "agent.json"
    path.write_text(json.dumps(file))
    ours, serfs = (
        cluster.start(program, name, f"-config-file={path}", *flags)
        for program, name in ((OURS, "ours"), (SERF, "serfs"))
    )
    mine, theirs = ours.members()["ours"], serfs.members()["serfs"]
    assert (mine.address.replace(ours.host, ""), mine.tags) == (
        theirs.address.replace(serfs.host, ""),
        theirs.tags,
    )


def test_command_line_with_every_flag_starts_both_implementations(cluster, tmp_path):
    first = cluster.start(SERF, "first", f"-encrypt={KEY}")
    for program, name in ((OURS, "ours"), (SERF, "serfs")):
        (tmp_path / f"{name}.tags").write_text('{"a": "1"}')
        files = (f"-snapshot={tmp_path}/{name}.snapshot", "-rejoin", f"-tags-file={tmp_path}/{name}.tags")
        times = ("-retry-interval=2s", "-retry-max=3", "-broadcast-timeout=7s")
        joins = (f"-join={first.host}", "-replay", f"-retry-join={first.host}")
        others = (
            f"-encrypt={KEY}",
            "-log-level=debug",
            "-profile=lan",
            "-protocol=5",
            "-disable-compression",
        )
        agent = cluster.start(program, name, *files, *times, *joins, *others)
        eventually(lambda a=agent: first.statuses().get(a.name) == "alive", 20, "the join")
        assert first.members()[name].tags == {"a": "1"}


def test_config_file_with_every_key_starts_both_implementations(cluster, tmp_path):
    first = cluster.start(SERF, "first", f"-encrypt={KEY}")
    for program, name in ((OURS, "ours"), (SERF, "serfs")):
        path = tmp_path / f"{name}.json"
        path.write_text(json.dumps(every_key(tmp_path, name, first.host)))
        agent = cluster.start(program, name, f"-config-file={path}")
        eventually(lambda a=agent: first.statuses().get(a.name) == "alive", 20, "the join")
        assert first.members()[name].tags == {"a": "1", "role": "web"}


def every_key(folder, name, seed):
    """Return a Serf configuration that sets every key, except for keys that conflict with others."""
    return {
        "node_name": "not this one: the flag wins",
        "role": "web",
        "tags": {"a": "1", "role": "db"},
        "bind": "127.0.0.1:1",
        "advertise": "",
        "encrypt_key": KEY,
        "log_level": "debug",
        "rpc_addr": "127.0.0.1:2",
        "rpc_auth": "",
        "protocol": 5,
        "replay_on_join": True,
        "query_response_size_limit": 2048,
        "query_size_limit": 2048,
        "user_event_size_limit": 1024,
        "start_join": [seed],
        "event_handlers": ["user:deploy=true", "true"],
        "profile": "lan",
        "snapshot_path": f"{folder}/{name}.snapshot",
        "skip_leave_on_interrupt": True,
        "leave_on_terminate": True,
        "interface": "",
        "discover": "",
        "reconnect_interval": "45s",
        "reconnect_timeout": "48h",
        "tombstone_timeout": "1h",
        "disable_name_resolution": True,
        "disable_coordinates": False,
        "enable_compression": True,
        "enable_syslog": False,
        "retry_join": [seed],
        "retry_max_attempts": 3,
        "retry_interval": "2s",
        "rejoin_after_leave": True,
        "broadcast_timeout": "7s",
    }


def test_config_directory_is_merged_as_in_serf(cluster, tmp_path):
    folder = tmp_path / "conf.d"
    folder.mkdir()
    (folder / "b.json").write_text('{"tags": {"x": "b", "y": "b"}}')
    (folder / "a.json").write_text('{"tags": {"x": "a", "z": "a"}}')
    (folder / "notes.txt").write_text("no configuration")
    for program, name in ((OURS, "ours"), (SERF, "serfs")):
        agent = cluster.start(program, name, f"-config-dir={folder}")
        assert agent.members()[name].tags == {"x": "b", "y": "b", "z": "a"}


def test_agent_whose_only_seed_is_itself_keeps_running(cluster):
    retry = ("-retry-interval=1s", "-retry-max=1")
    for number, program in enumerate((OURS, SERF)):
        host = f"127.66.{number}.1"
        agent = cluster.start(program, f"n{number}", f"-retry-join={host}", *retry, host=host)
        said = "only this agent itself answered" if program == OURS else "Join completed. Synced with 1"
        eventually(lambda a=agent, s=said: s in a.log.read_text(), 20, "its own answer")
        assert agent.statuses() == {agent.name: "alive"}
