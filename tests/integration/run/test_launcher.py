"""How the parent starts the program that /opt/gossip names as its launcher. Here that is a shell script."""

import os
import signal
import sys
from pathlib import Path

import pytest

from gossip.run.init import DEFAULT_KILL_TIMEOUT, read_kill_timeout
from gossip.run.parent import MAX_WAIT
from gossip.run.process_table import is_running
from gossip.system.original_environment import LAUNCHER_VARIABLE
from tests.integration.run.harness import INIT, RUN
from tests.support.waiting import eventually

IDLE = "echo agent $$ is idle; exec sleep 600"


@pytest.fixture
def launcher(parent, tmp_path):
    """A function that sets the launcher's script."""
    path = tmp_path / "gossip"
    parent.variables[LAUNCHER_VARIABLE] = str(path)

    def write(script):
        path.write_text(f"#!/bin/bash\n{script}\n")
        path.chmod(0o755)

    return write


def idle_agent(parent):
    """Return the process ID of the launcher, once that sleeps."""
    parent.wait_for("is idle")
    pid = int(parent.errors.partition(" is idle")[0].split()[-1])
    eventually(lambda: "(sleep) S" in Path(f"/proc/{pid}/stat").read_text(), what="the launcher sleeps")
    return pid


def descriptors(pid):
    return {int(path.name): str(path.readlink()) for path in Path(f"/proc/{pid}/fd").iterdir()}


def redirected(redirections):
    return ("sh", "-c", f'exec "$@" {redirections}', "-", *RUN)


def failing_fork(number, module):
    """Return an entrypoint whose fork with this `number` fails, as at a limit on processes."""
    code = f"""import errno, itertools, os, {module}
def fork(real=os.fork, calls=itertools.count(1)):
    if next(calls) == {number}:
        raise OSError(errno.EAGAIN, "Try Again")
    return real()
os.fork = fork
exit({module}.main())"""
    return sys.executable, "-c", code


@pytest.mark.parametrize("redirections", ["</dev/zero 4</dev/zero", "<&- >&-"])
def test_agent_inherits_only_the_log_and_ends_with_a_command_that_never_served(
    parent, launcher, redirections
):
    launcher(f'echo "$* $GOSSIP_SETTINGS_DIR $GOSSIP_NODE"; {IDLE}')
    parent.start("sleep", "600", entrypoint=redirected(redirections))
    agent = idle_agent(parent)
    assert parent.errors.startswith("agent --ready-fd 3 --wait-for-port inf /etc/gossip app\n")
    inherited, log = descriptors(agent), descriptors(parent.process.pid)[2]
    assert inherited.pop(3).startswith("pipe:")
    assert inherited == {0: os.devnull, 1: log, 2: log}
    assert os.getsid(agent) == agent
    assert f"SigBlk:\t{0:016}" in Path(f"/proc/{agent}/status").read_text()
    parent.signal(signal.SIGALRM)  # unlike the parent's own timer, it is for the application
    assert parent.wait() == 128 + signal.SIGALRM
    eventually(lambda: not is_running(agent), what="the agent is killed")


def test_next_agent_gets_what_the_previous_one_reported_and_no_descriptor_leaks(parent, launcher):
    first = "echo renamed app 2 >&3; echo joining >&3; exit 3"
    launcher(f'[ "$GOSSIP_NODE_NAME" = "app 2" ] || {{ {first}; }}; echo "$*"; {IDLE}')
    parent.start("sleep", "600")
    idle_agent(parent)
    assert "--wait-for-port 0.0 --wait-for-address\n" in parent.errors
    folder = Path(f"/proc/{parent.process.pid}/fd")
    eventually(lambda: sum(path.is_fifo() for path in folder.iterdir()) == 1, what="only one pipe is open")


def test_idle_parent_sleeps_as_long_as_its_timer_allows(parent, launcher):
    code = """import _signal, os, gossip.cli.main
def setitimer(which, seconds, real=_signal.setitimer):
    if seconds > 1:
        os.write(2, b"sleeps for %d s" % seconds)
    real(which, seconds)
_signal.setitimer = setitimer
exit(gossip.cli.main.main())"""
    launcher(IDLE)
    parent.start("run", "sleep", "600", entrypoint=(sys.executable, "-c", code))
    parent.wait_for(f"sleeps for {MAX_WAIT:.0f} s")


def test_missing_launcher_is_named_and_the_application_runs_on(parent, launcher, tmp_path):
    parent.start("sleep", "600")
    parent.wait_for("exit_code=126", 2)
    assert f"gossip agent: cannot run '{tmp_path}/gossip': no such file or directory\n" in parent.errors


def test_broken_log_sends_the_application_no_sigpipe(parent, launcher, tmp_path):
    launcher(f'[ -e "$0.ran" ] || {{ : >"$0.ran"; exit 1; }}; exec >>{tmp_path}/errors; {IDLE}')
    os.mkfifo(fifo := tmp_path / "log")
    parent.start("sleep", "600", entrypoint=redirected(f"3<>{fifo} 2>{fifo} 3<&-"))
    idle_agent(parent)
    parent.signal(signal.SIGTERM)
    assert parent.wait() == 128 + signal.SIGTERM


def test_failed_fork_for_the_application_gives_one_line(parent):
    parent.start("run", "true", entrypoint=failing_fork(1, "gossip.cli.main"))
    assert (parent.wait(), parent.errors) == (126, "gossip run: cannot start a process: try again\n")


def test_failed_fork_for_the_agent_is_retried(parent, launcher):
    launcher(IDLE)
    parent.start("run", "sleep", "600", entrypoint=failing_fork(2, "gossip.cli.main"))
    idle_agent(parent)
    assert "exit_code=126" in parent.errors


def test_init_restarts_a_server_that_exits_with_0_and_survives_a_failed_fork(parent, launcher, tmp_path):
    launcher(f'echo serving >&3; : >"$0.ran"; {IDLE}')
    script = f"echo path $PATH; until [ -e {tmp_path}/gossip.ran ]; do sleep 0.02; done"
    parent.start("sh", "-c", script, entrypoint=failing_fork(3, "gossip.run.init"))
    parent.wait_for('the application exited: restarting it" exit_code=126')
    assert f"path {tmp_path}:{os.environ['PATH']}\n" in parent.output


def test_init_without_a_command_says_what_to_do(parent):
    parent.start(entrypoint=INIT)
    assert parent.wait() == 2
    assert "give the image a CMD" in parent.output


def test_init_does_not_repeat_its_directory_in_the_path(parent, launcher, tmp_path):
    launcher("exec sleep 600")
    parent.variables["PATH"] = path = f"{tmp_path}:{os.environ['PATH']}"
    parent.start("env", entrypoint=INIT)
    assert parent.wait() == 0
    assert f"PATH={path}" in parent.output.splitlines()


@pytest.mark.parametrize(("text", "seconds"), [("1\n", 0.001), ("0", None), ("soon", DEFAULT_KILL_TIMEOUT)])
def test_kill_timeout_of_init_is_in_milliseconds(tmp_path, text, seconds):
    (tmp_path / "timeout").write_text(text)
    assert read_kill_timeout(str(tmp_path / "timeout")) == seconds


@pytest.mark.needs("netns")
def test_healthcheck_in_a_container_passes_once_the_agent_is_ready(parent, launcher):
    code = "import sys; from gossip.run.healthcheck import main; sys.exit(main())"
    check = f"{sys.executable} -c '{code}'"
    launcher(f"{check} || echo unhealthy; echo >&3; until {check}; do :; done; {IDLE}")
    parent.start("sleep", "600", entrypoint=("unshare", "--pid", "--fork", "--mount-proc", *RUN))
    parent.wait_for("is idle")
    assert parent.errors.startswith("unhealthy\n")
