"""The agent as a separate process: exit codes, signals, supervisors and imports."""

import os
import select
import signal
import socket
import subprocess
import sys

import pytest

from gossip.agent.service import surviving_early_reloads
from gossip.ipc.client import Client
from tests.support.waiting import TIMEOUT

HOST = "127.1.50.{}"


def command(host, *flags):
    base = ["agent", "--node=a", f"--bind={host}:0", "--profile=local", "--rpc-addr="]
    return [sys.executable, "-m", "gossip", *base, *flags]


@pytest.fixture
def start():
    """Start agents that report readiness, and kill any that are still running at the end."""
    started = []

    def start_agent(host, *flags, env=None):
        reading, writing = os.pipe()
        process = subprocess.Popen(
            command(host, f"--ready-fd={writing}", *flags),
            pass_fds=(writing,),
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            text=True,
            env={**os.environ, **(env or {})},
        )
        started.append(process)
        os.close(writing)
        ready, _, _ = select.select([reading], [], [], TIMEOUT)
        said = os.read(reading, 10) if ready else b""
        os.close(reading)
        assert said == b"\n", process.communicate(timeout=TIMEOUT)
        return process

    yield start_agent
    for process in started:
        process.kill()
        process.communicate()


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
def test_a_signal_leaves_gracefully_and_exits_with_zero(start, number):
    process = start(HOST.format(1))
    process.send_signal(number)
    output, _ = process.communicate(timeout=TIMEOUT)
    assert process.returncode == 0
    assert "leaving gracefully" in output
    assert "Traceback" not in output


def test_a_sighup_during_the_start_does_no_harm():
    before = signal.getsignal(signal.SIGHUP)
    with surviving_early_reloads():
        os.kill(os.getpid(), signal.SIGHUP)
    assert signal.getsignal(signal.SIGHUP) is before


def test_supervisor_is_notified_of_startup_and_shutdown(start, tmp_path):
    path = str(tmp_path / "notify")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as supervisor:
        supervisor.bind(path)
        supervisor.settimeout(TIMEOUT)
        process = start(HOST.format(3), env={"NOTIFY_SOCKET": path})
        assert supervisor.recv(100) == b"READY=1"
        process.send_signal(signal.SIGTERM)
        assert supervisor.recv(100) == b"STOPPING=1"
        process.communicate(timeout=TIMEOUT)


@pytest.mark.parametrize(
    ("flags", "code", "text"),
    [
        (["--profile=moon"], 2, "--profile: expected one of lan, wan, local, got 'moon'"),
        (["--bind=192.0.2.99:1"], 1, "not an address of this machine; try --bind"),
        (["--ready-fd=5"], 2, "ready_fd 5 is not an open descriptor: the supervisor has to open it"),
    ],
)
def test_startup_error_is_one_line_and_an_exit_code(flags, code, text):
    done = subprocess.run(
        command(HOST.format(4), *flags), capture_output=True, text=True, timeout=TIMEOUT, check=False
    )
    assert done.returncode == code
    assert text in done.stderr
    assert len(done.stderr.splitlines()) == 1


def test_a_port_in_use_is_one_line_and_exit_code_one():
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as taken:
        taken.bind((HOST.format(5), 0))
        bind = "{}:{}".format(*taken.getsockname())
        done = subprocess.run(
            command(HOST.format(5), f"--bind={bind}"),
            capture_output=True,
            text=True,
            timeout=TIMEOUT,
            check=False,
        )
    expected = f"cannot bind udp {bind}: address already in use (another agent? try --bind)"
    assert done.returncode == 1
    assert done.stderr == f"gossip agent: {expected}\n"


AT_REST = """
import sys, trio
from gossip.agent.config.settings import AgentConfig
from gossip.agent.agent import Extension
from gossip.agent.service import run

async def show(agent):
    await agent.ready.wait()
    print(*sys.modules)
    agent.stop()

async def main():
    config = AgentConfig(node_name="a", bind="{host}:0", rpc_addr="{host}:0", profile="local")
    await run(config, Extension(tasks=(show,)))

trio.run(main)
"""


def test_agent_without_clients_or_handlers_does_not_import_their_modules():
    script = AT_REST.replace("{host}", HOST.format(10))
    done = subprocess.run([sys.executable, "-c", script], capture_output=True, text=True, check=True)
    loaded = set(done.stdout.split())
    assert "gossip.agent.ipc.server" in loaded
    assert not {name for name in loaded if name.startswith("gossip.ipc")}
    assert "gossip.agent.event_handlers.scripts" not in loaded
    assert not loaded & {"cryptography", "asyncio", "rich", "jinja2", "h11"}


@pytest.mark.parametrize(
    ("number", "flag"),
    [(signal.SIGTERM, "--no-leave-on-terminate"), (signal.SIGINT, "--skip-leave-on-interrupt")],
)
def test_signal_configured_not_to_leave_stops_with_exit_code_one(start, number, flag):
    process = start(HOST.format(9), flag)
    process.send_signal(number)
    output, _ = process.communicate(timeout=TIMEOUT)
    assert process.returncode == 1
    assert "stopping without leaving" in output
    assert "leaving gracefully" not in output


def test_setting_for_one_signal_does_not_affect_the_other(start):
    process = start(HOST.format(9), "--no-leave-on-terminate")
    process.send_signal(signal.SIGINT)
    output, _ = process.communicate(timeout=TIMEOUT)
    assert process.returncode == 0
    assert "leaving gracefully" in output


def test_reloading_an_invalid_serf_file_is_harmless(start, tmp_path):
    file = tmp_path / "serf.json"
    file.write_text('{"tags": {"v": "1"}}')
    process = start(HOST.format(9), f"--config-dir={tmp_path}", f"--rpc-addr=unix:{tmp_path}/rpc")
    for bad in ('{"tags":', '{"bogus": 1}', '{"log_level": "loud"}', '{"enable_syslog": true}'):
        file.write_text(bad)
        process.send_signal(signal.SIGHUP)
        assert any("cannot reload the configuration" in line for line in process.stdout)
    with Client(f"unix:{tmp_path}/rpc") as client:
        (note,) = client.notes()
    assert note.startswith(f"the settings in {tmp_path} cannot be loaded")
    file.write_text('{"tags": {"v": "2"}}')
    process.send_signal(signal.SIGHUP)
    assert any("configuration reloaded" in line and "changed=tags" in line for line in process.stdout)
    process.send_signal(signal.SIGTERM)
    process.communicate(timeout=TIMEOUT)
    assert process.returncode == 0
