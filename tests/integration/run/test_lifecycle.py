"""When the agent of ``gossip run`` joins and leaves, and which processes get a stop signal."""

import json
import os
import shlex
import signal
import socket
import sys
from pathlib import Path

import pytest

from gossip.run.process_table import is_running
from tests.integration.run.harness import INIT, PORT, RUN, WITHOUT_CAPABILITIES
from tests.support.agents import OURS
from tests.support.waiting import eventually

LIKE_GOSU = "setpriv --reuid=1001 --regid=1002 --clear-groups"


def run_with(constant):
    """Return the entrypoint ``gossip run``, with another value for a constant of the supervisor."""
    code = f"import gossip.run.supervisor as s, gossip.cli.main as m; s.{constant}; exit(m.main())"
    return (sys.executable, "-c", code, "run", "--")


def test_agent_joins_when_the_port_opens_and_leaves_before_the_application_is_signalled(parent, cluster):
    seed = cluster.start(OURS, "seed")
    parent.variables |= {"GOSSIP_RETRY_JOIN": seed.host, "GOSSIP_STOP_SIGNAL": "WINCH"}
    # Without a margin, the agent has only the leave timeout that it has reported.
    parent.variables["GOSSIP_LEAVE_TIMEOUT"] = "60s"
    parent.start(*parent.server("late", "stubborn"), entrypoint=run_with("EXIT_MARGIN = 0"))
    parent.wait_for("started")
    parent.signal(signal.SIGUSR2)
    eventually(lambda: seed.statuses().get("app") == "alive", what="the agent joins")
    agent = parent.agent_pid

    os.killpg(parent.process.pid, signal.SIGWINCH)
    parent.wait_for("got SIGWINCH")
    assert not is_running(agent)
    assert "did not leave in time" not in parent.errors
    eventually(lambda: seed.statuses()["app"] == "left", what="the seed has seen the leave")
    parent.signal(signal.SIGHUP)
    parent.wait_for("got SIGHUP")
    assert parent.signals == ["SIGUSR2", "SIGWINCH", "SIGHUP"]
    assert "ts=" not in parent.output
    assert "GOSSIP_STOP_SIGNAL" not in parent.errors


def test_agent_joins_neither_for_another_loopback_address_nor_for_another_programs_listener(parent):
    with socket.create_server((parent.host, PORT)):
        parent.start(*parent.server(host=parent.other_host))
        parent.wait_for("the application listens only on loopback")
    parent.wait_for("started")
    assert parent.members() == {}
    parent.signal(signal.SIGTERM)
    assert parent.wait() == 3
    (line,) = parent.errors.splitlines()
    assert f"port={PORT}" in line


def test_agent_without_a_service_joins_at_once_and_leaves_when_the_application_exits(parent):
    del parent.variables["GOSSIP_SERVICES"]
    parent.variables["NOTIFY_SOCKET"] = "/for/the/application"
    parent.start(*parent.server("late"))
    parent.wait_for("started")
    eventually(parent.members, what="the agent runs")
    assert b"NOTIFY_SOCKET" not in Path(f"/proc/{parent.agent_pid}/environ").read_bytes()
    os.kill(parent.application_pids[0], signal.SIGKILL)
    assert parent.wait() == 137
    assert "leaving gracefully" in parent.errors


def test_killed_agent_is_restarted_and_ends_with_its_parent(parent):
    parent.variables["GOSSIP_LOG_FORMAT"] = "json"
    parent.start(*parent.server())
    for starts in (1, 2):
        parent.wait_for("agent running", starts)
        os.kill(parent.agent_pid, signal.SIGKILL)
    parent.wait_for("agent running", 3)
    agent = parent.agent_pid
    assert Path(f"/proc/{agent}/oom_score_adj").read_text() == "1000\n"
    records = [json.loads(line) for line in parent.errors.splitlines()]
    assert [record["exit_code"] for record in records if record["logger"] == "gossip.run"] == [137, 137]
    (application,) = parent.application_pids
    assert is_running(application)
    assert parent.signals == []

    parent.process.kill()
    parent.wait()
    os.kill(application, signal.SIGKILL)
    eventually(lambda: not is_running(agent), what="the agent exits")


@pytest.mark.parametrize(
    ("shell", "script", "number", "code"),
    [
        ("sh", "exec {}", signal.SIGINT, 3),
        ("sh", "true && {}; echo next", signal.SIGTERM, 3),
        ("bash", "true && {}; echo next", signal.SIGQUIT, 3),
        ("bash", "trap true EXIT; {}; echo next", signal.SIGTERM, 3),
        ("sh", '{} | (head -n 1; rest=$(cat); sleep 0.2; echo "$rest")', signal.SIGTERM, 3),
        ("sh", "trap 'kill $!; wait $!; exit 4' TERM; {} & wait", signal.SIGTERM, 4),
    ],
)
def test_server_under_a_shell_gets_the_signal_once_and_stops_its_own_worker(
    parent, shell, script, number, code
):
    parent.start(shell, "-c", script.format(shlex.join(parent.server("late", "worker"))))
    parent.wait_for("started")
    parent.signal(number)
    assert parent.wait() == code
    assert parent.output.splitlines()[1:] == [f"got {number.name}", "worker got SIGUSR1"]


@pytest.mark.needs("root", "setpriv")
@pytest.mark.parametrize(
    "script", [f'{LIKE_GOSU} sh -c "$0" | cat', f"""exec {LIKE_GOSU} sh -c 'sh -c "$0" | cat' "$0" """]
)
def test_piped_server_of_another_user_keeps_its_output_until_it_exits(parent, script):
    server = "trap 'sleep 0.2; echo finished; exit 3' TERM; echo started; while :; do sleep 0.05; done"
    parent.start("sh", "-c", script, server, entrypoint=(*WITHOUT_CAPABILITIES, *RUN))
    parent.wait_for("started")
    parent.signal(signal.SIGTERM)
    assert (parent.wait(), parent.output) == (3, "started\nfinished\n")


def test_server_under_a_shell_rejoins_after_a_thread_dump_and_can_still_be_stopped(parent):
    script = f"{shlex.join(parent.server('stubborn', 'accepting'))}; echo next"
    parent.start("sh", "-c", script, entrypoint=run_with("SURVIVAL_TIME = 0"))
    parent.wait_for_agent()
    parent.signal(signal.SIGQUIT)
    parent.wait_for_agent(2)
    parent.signal(signal.SIGTERM)
    parent.wait_for("got SIGTERM")
    assert (parent.signals, parent.errors.count("leaving gracefully")) == (["SIGQUIT", "SIGTERM"], 2)


def test_killed_agent_is_not_restarted_without_enough_memory(parent):
    parent.start(*parent.server("late"), entrypoint=run_with("AGENT_MEMORY = 2**60"))
    eventually(lambda: parent.agent_pid, what="the agent starts")
    os.kill(parent.agent_pid, signal.SIGKILL)
    parent.wait_for("restarting it when memory is free")
    assert parent.agent_pid is None


def test_background_command_that_ignores_sigint_gets_sigterm_and_is_waited_for(parent):
    job = "trap 'sleep 0.2; echo finished; exit' TERM; echo started; while :; do sleep 0.05; done"
    parent.start("sh", "-c", """bash -c 'exec -a job sh -c "$0"' "$0" & wait""", job)
    parent.wait_for("started")
    parent.signal(signal.SIGINT)
    assert (parent.wait(), parent.output) == (143, "started\nfinished\n")


def test_reload_signal_reaches_the_server_under_a_shell(parent):
    parent.start("sh", "-c", f"{shlex.join(parent.server('late'))}; echo next")
    parent.wait_for("started")
    parent.signal(signal.SIGHUP)
    parent.wait_for("got SIGHUP")
    os.kill(parent.application_pids[0], signal.SIGTERM)
    assert (parent.wait(), parent.output.splitlines()[-1]) == (0, "next")


@pytest.mark.parametrize(
    ("name", "value"),
    [("GOSSIP_ENCRYPT_KEY", "short"), ("GOSSIP_STOP_SIGNAL", "KILL"), ("GOSSIP_STOP_SIGNAL", "WINSH")],
)
def test_invalid_setting_gives_one_line_and_exit_code_2(parent, name, value):
    parent.variables[name] = value
    done = parent.run("sleep", "600")
    (line,) = done.stderr.decode().splitlines()
    assert (done.returncode, name in line) == (2, True)


def test_init_restarts_the_application_signals_the_agent_and_kills_after_its_timeout(parent):
    parent.start(*parent.server("stubborn"), entrypoint=INIT)
    parent.wait_for("agent running")
    parent.wait_for("started")
    os.kill(parent.application_pids[0], signal.SIGKILL)
    parent.wait_for("started", 2)

    def has_reloaded():  # init drops the signal until the agent is ready
        parent.signal(signal.SIGHUP)
        return "configuration reloaded" in parent.output

    eventually(has_reloaded, what="the agent reloads")
    parent.signal(signal.SIGINT)
    assert parent.wait() == 137
    assert set(parent.signals) <= {"SIGTERM"}
    assert parent.output.endswith('level=info logger=init msg="stopped" exit_code=137\n')


def test_init_runs_a_successful_command_once(parent):
    parent.start("sh", "-c", "echo migrated; echo notice >&2", entrypoint=INIT)
    assert (parent.wait(), parent.output, parent.errors) == (0, "migrated\n", "notice\n")
