"""Key changes name the members that miss them, and are saved for the agent's next run."""

import json
import re
import shlex
import signal

import pytest
import trio

from tests.integration.agent.harness import declare_failed, join, running, statuses
from tests.integration.agent.keys_harness import NEW, OLD, change
from tests.support import forked
from tests.support.agents import OURS, SERF
from tests.support.paths import ROOT
from tests.support.waiting import TIMEOUT, Retry, eventually, eventually_async


async def test_every_step_names_the_absent_members_and_a_failed_member_stops_the_rotation(tmp_path):
    file = tmp_path / "key"
    file.write_text(OLD)
    async with running("a", "127.1.82.1", encrypt_file=str(file)) as a:

        async def gossip(command, *words):
            words = [*OURS, command, f"--rpc-addr={a.rpc_address}", *words]
            return await trio.to_thread.run_sync(forked.run, words, TIMEOUT)

        assert (await gossip("keys", "--list")).stderr == ""
        async with running("web 3", "127.1.82.2", encrypt_key=OLD) as other:
            await join(a, other)
        declare_failed(a, "web 3")
        async with running("web-4", "127.1.82.3", encrypt_key=OLD) as stopped:
            await stopped.join(str(a.driver.own_address.current))
            await stopped.leave()
            await eventually_async(lambda: statuses(a)["web-4"] == "left")
        expected = "Warning: these members have failed: web 3\nWarning: these members have left: web-4\n"
        for words, code in (
            (["--list"], 0),
            (["--install", NEW], 0),
            (["--use", NEW], 1),
            (["--remove", NEW], 1),
        ):
            done = await gossip("keys", *words)
            assert (done.returncode, done.stderr[: len(expected)]) == (code, expected)
        assert "gossip force-leave 'web 3'" in done.stdout
        assert file.read_text() == OLD
        await gossip("force-leave", "web 3")
        for words in (["--use", NEW], ["--remove", OLD]):
            done = await gossip("keys", *words)
            assert done.returncode == 0
            assert done.stderr.startswith("Warning: these members have left: web 3, web-4\n")


def test_rotation_of_the_manual_reads_the_keys_from_standard_input(cluster, tmp_path):
    file = tmp_path / "key"
    file.write_text(OLD)
    agent = cluster.start(OURS, "c1", f"-encrypt-file={file}")
    section = (ROOT / "docs/howto/keys.md").read_text().partition("## Rotate the key")[2]
    commands = section.split("```")[1].removeprefix("sh")
    gossip = f'gossip() {{ echo "$@" >>{tmp_path}/arguments; {shlex.join(OURS)} "$@"; }}'
    done = forked.run(["sh", "-ec", f"export GOSSIP_RPC_ADDR={agent.rpc}; {gossip}{commands}"], TIMEOUT)
    new = file.read_text().strip()
    assert (done.returncode, done.stdout.split()[-2:]) == (0, [new, "[1/1]"]), done.stderr
    assert new != OLD
    assert not [key for key in (OLD, new) if key in (tmp_path / "arguments").read_text()]


@pytest.mark.parametrize("source", ["true", "echo none", "head -c 5000 /dev/urandom"])
def test_standard_input_without_a_key_is_an_error(source):
    done = forked.run(
        ["sh", "-c", f"{source} | {shlex.join(OURS)} keys --rpc-addr=unix:/none --use -"], TIMEOUT
    )
    assert (done.returncode, done.stderr.count("\n")) == (2, 1)
    assert "standard input has no key" in done.stderr


@pytest.mark.serf
def test_serfs_client_cannot_use_a_key_that_a_serf_member_lacks(cluster, tmp_path):
    files = {tmp_path / "ours": [OLD, NEW], tmp_path / "serfs": [OLD]}
    for file, keys in files.items():
        file.write_text(json.dumps(keys))
    agent = cluster.start(OURS, "c1", f"-keyring-file={tmp_path}/ours")
    cluster.start(SERF, "s1", f"-keyring-file={tmp_path}/serfs", f"-join={agent.host}")
    eventually(lambda: "s1" in agent.statuses(), what="the join")
    for attempt in Retry():  # gossip may miss a member
        with attempt:
            done = agent.run("keys", f"-use={NEW}", client=SERF)
            assert {file: json.loads(file.read_text()) for file in files} == files
            assert done.returncode == 1
            assert re.search("s1 +does not have this key", done.stdout)


def test_single_key_file_gets_the_primary_key(cluster, tmp_path):
    file = tmp_path / "key"
    file.write_text(OLD)
    file.chmod(0o640)
    change(cluster.start(OURS, "c1", f"-encrypt-file={file}"))
    assert (file.read_text(), file.stat().st_mode & 0o777) == (f"{NEW}\n", 0o640)


def test_a_key_that_is_already_in_use_needs_no_restart(cluster, tmp_path):
    file = tmp_path / "key"
    file.write_text(OLD)
    agent = cluster.start(OURS, "c1", f"-encrypt-file={file}")
    change(agent)
    agent.signal(signal.SIGHUP)
    eventually(lambda: "configuration reloaded" in agent.log.read_text(), 20, "a reload")
    agent.signal(signal.SIGTERM)
    agent.wait(TIMEOUT)
    assert "restart to apply" not in agent.log.read_text()


def test_a_read_only_file_must_get_the_new_key_first(cluster, tmp_path):
    file = tmp_path / "key"
    file.write_text(OLD)
    file.chmod(0o400)
    agent = cluster.start(OURS, "c1", f"-encrypt-file={file}")
    done = agent.run("keys", f"-install={NEW}")
    assert done.returncode == 1
    assert re.search(
        f"failed: +c1 +cannot save this change in {file}: .* put the new key into it", done.stdout
    )
    assert file.read_text() == OLD
    file.chmod(0o600)
    file.write_text(NEW)
    file.chmod(0o400)
    change(agent)
    assert agent.run("keys", f"-remove={OLD}").returncode == 0


def test_status_warns_while_a_restart_would_load_a_key_that_is_not_in_the_keyring(cluster, tmp_path):
    file = tmp_path / "key"
    file.write_text(OLD)
    agent = cluster.start(OURS, "c1", f"-encrypt-file={file}")
    warning = (
        f"WARNING: a restart would load a key that is not in the keyring: put the current key into {file}"
    )
    change(agent)
    file.write_text(OLD)
    assert warning not in agent.run("status").stdout
    agent.run("keys", f"-remove={OLD}")
    assert file.read_text() == f"{NEW}\n"
    assert warning not in agent.run("status").stdout
    file.write_text(OLD)
    assert warning in agent.run("status").stdout


@pytest.mark.parametrize("name", ["keys", "k" * 250])
def test_keyring_is_overwritten_in_place_if_no_temporary_file_can_be_created(cluster, tmp_path, name):
    """The long name leaves no room for a temporary file beside it."""
    file = tmp_path / name
    file.write_text(json.dumps([OLD]))
    change(cluster.start(OURS, "c1", f"-keyring-file={file}"))
    assert json.loads(file.read_text()) == [NEW, OLD]
