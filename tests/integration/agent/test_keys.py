"""Key changes name the members that miss them, and are saved for the agent's next run."""

import json
import signal

import pytest
import trio

from tests.integration.agent.harness import declare_failed, join, running, statuses
from tests.integration.agent.keys_harness import NEW, OLD, change
from tests.support import forked
from tests.support.agents import OURS
from tests.support.waiting import TIMEOUT, eventually, eventually_async


async def test_every_step_of_a_rotation_names_the_absent_members():
    async with running("a", "127.1.82.1", encrypt_key=OLD) as a:

        async def keys(*words):
            command = [*OURS, "keys", f"--rpc-addr={a.rpc_address}", *words]
            done = await trio.to_thread.run_sync(forked.run, command, TIMEOUT)
            assert done.returncode == 0
            return done.stderr

        assert await keys("--list") == ""
        async with running("web-3", "127.1.82.2", encrypt_key=OLD) as other:
            await join(a, other)
        declare_failed(a, "web-3")
        async with running("web-4", "127.1.82.3", encrypt_key=OLD) as stopped:
            await stopped.join(str(a.driver.own_address.current))
            await stopped.leave()
            await eventually_async(lambda: statuses(a)["web-4"] == "left")
        expected = "Warning: these members have failed: web-3\nWarning: these members have left: web-4\n"
        for words in (["--list"], ["--install", NEW], ["--use", NEW], ["--remove", OLD]):
            assert (await keys(*words)).startswith(expected)


def test_single_key_file_gets_the_primary_key(cluster, tmp_path):
    file = tmp_path / "key"
    file.write_text(OLD)
    file.chmod(0o640)
    assert "old key" not in change(cluster.start(OURS, "c1", f"-encrypt-file={file}"))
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


def test_a_read_only_file_keeps_the_old_key_and_the_command_says_so(cluster, tmp_path):
    file = tmp_path / "key"
    file.write_text(OLD)
    file.chmod(0o400)
    shown = change(cluster.start(OURS, "c1", f"-encrypt-file={file}"))
    assert f"changed until a restart: {file} still holds the old key" in shown
    assert file.read_text() == OLD


def test_a_read_only_file_that_the_operator_has_updated_is_not_called_old(cluster, tmp_path):
    file = tmp_path / "key"
    file.write_text(OLD)
    file.chmod(0o400)
    agent = cluster.start(OURS, "c1", f"-encrypt-file={file}")
    change(agent)
    file.chmod(0o600)
    file.write_text(NEW)
    file.chmod(0o400)
    done = agent.run("keys", f"-remove={OLD}")
    assert done.returncode == 0
    assert "until a restart" not in done.stdout + done.stderr


def test_status_warns_while_a_restart_would_load_a_key_that_is_not_in_the_keyring(cluster, tmp_path):
    file = tmp_path / "key"
    file.write_text(OLD)
    file.chmod(0o400)
    agent = cluster.start(OURS, "c1", f"-encrypt-file={file}")

    warning = (
        f"WARNING: a restart would load a key that is not in the keyring: put the current key into {file}"
    )
    change(agent)
    assert warning not in agent.run("status").stdout
    agent.run("keys", f"-remove={OLD}")
    assert warning in agent.run("status").stdout
    file.chmod(0o600)
    file.write_text(NEW)
    assert warning not in agent.run("status").stdout
    file.write_text(OLD)
    assert warning in agent.run("status").stdout


@pytest.mark.parametrize("name", ["keys", "k" * 250])
def test_keyring_is_overwritten_in_place_if_no_temporary_file_can_be_created(cluster, tmp_path, name):
    """The long name leaves no room for a temporary file beside it."""
    file = tmp_path / name
    file.write_text(json.dumps([OLD]))
    assert "restart" not in change(cluster.start(OURS, "c1", f"-keyring-file={file}"))
    assert json.loads(file.read_text()) == [NEW, OLD]
