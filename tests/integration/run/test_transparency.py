"""A command under ``gossip run`` gets what it would get without it."""

import fcntl
import os
import pty
import select
import shlex
import signal
import subprocess
import sys
import termios

import pytest

from gossip.run.process_table import read_processes
from gossip.system.original_environment import HIDDEN_PREFIX
from tests.integration.run.harness import RUN, TIMEOUT
from tests.support.paths import ROOT
from tests.support.waiting import eventually


def test_arguments_arrive_unchanged(parent):
    arguments = [b"it's", b'a "b"  c', b"$HOME", b"", b"--help", b"--", b"\xff\n"]
    assert parent.run("printf", "<%s>", *arguments).stdout == b"".join(b"<%s>" % a for a in arguments)


def test_variables_arrive_unchanged(parent):
    parent.variables |= {"spring.profiles.active": "a=b\nc", "EMPTY": "", "BYTES": "\udcff"}
    expected = [os.fsencode(f"{name}={value}") for name, value in parent.variables.items()]
    assert parent.run("env", "-0").stdout.split(b"\0") == [*expected, b""]


def test_variable_that_the_launcher_hid_is_restored(parent):
    parent.variables[f"{HIDDEN_PREFIX}OPENSSL_CONF"] = "/etc/own.cnf"
    assert parent.run("env").stdout.endswith(b"\nOPENSSL_CONF=/etc/own.cnf\n")


def test_streams_and_directory_are_kept_and_the_command_runs_once(parent, tmp_path):
    done = parent.run("sh", "-c", "cat; pwd; echo problem >&2", input=b"given\n", cwd=tmp_path)
    assert (done.returncode, done.stdout, done.stderr) == (0, f"given\n{tmp_path}\n".encode(), b"problem\n")


@pytest.mark.parametrize(
    "command", [("grep", "-E", "^(Sig[BI]|Umask|Uid)", "/proc/self/status"), ("ls", "/proc/self/fd")]
)
def test_signal_state_and_descriptors_are_kept(parent, command):
    with open(os.devnull) as inherited:  # noqa: PTH123
        alone = subprocess.run(command, capture_output=True, check=True, pass_fds=[inherited.fileno()])
        assert parent.run(*command, pass_fds=[inherited.fileno()]).stdout == alone.stdout


@pytest.mark.parametrize(
    ("command", "code", "error"),
    [
        (("sh", "-c", "exit 7"), 7, ""),
        (("sh", "-c", "kill -9 $$"), 137, ""),
        (("",), 127, "gossip run: cannot run '': the name is empty\n"),
        (("/dev/null",), 126, "gossip run: cannot run '/dev/null': permission denied\n"),
        (("/no/program",), 127, "gossip run: cannot run '/no/program': no such file or directory\n"),
    ],
)
def test_exit_codes_are_those_of_tini(parent, command, code, error):
    done = parent.run(*command)
    assert (done.returncode, done.stderr.decode()) == (code, error)


def test_exit_code_arrives_although_sigchld_was_ignored(parent):
    done = parent.run("sh", "-c", "exit 7", preexec_fn=lambda: signal.signal(signal.SIGCHLD, signal.SIG_IGN))
    assert done.returncode == 7


def test_command_reads_its_terminal_and_gets_ctrl_c_once(parent):
    controller, terminal = pty.openpty()
    shown = bytearray()

    def shows(text):
        if select.select([controller], [], [], 0)[0]:
            shown.extend(os.read(controller, 4096))
        return text in shown

    script = f'read line </dev/tty; echo "read $line"; exec {shlex.join(parent.server("late", "stubborn"))}'
    parent.process = subprocess.Popen(
        [*RUN, "sh", "-c", script],
        env=parent.variables,
        stdin=terminal,
        stdout=terminal,
        start_new_session=True,
        preexec_fn=lambda: fcntl.ioctl(0, termios.TIOCSCTTY, 0),
    )
    try:
        os.write(controller, b"typed\n")
        eventually(lambda: shows(b"started"), TIMEOUT, shown.decode)
        os.write(controller, b"\x03")
        eventually(lambda: shows(b"got SIGINT"), TIMEOUT, shown.decode)
        parent.signal(signal.SIGUSR1)  # the parent handles its own SIGINT first
        eventually(lambda: shows(b"got SIGUSR1"), TIMEOUT, shown.decode)
        assert (shown.count(b"read typed"), shown.count(b"got SIGINT")) == (1, 1)
        os.dup2(terminal, controller)  # closes the terminal, which signals only the session's leader
        assert parent.wait() == 1, "the application fails to print the hangup"
    finally:
        parent.kill()
        os.close(controller)
        os.close(terminal)


def test_orphan_is_adopted_and_reaped(parent):
    script = "trap '(sleep 600 & echo started $!)' USR1; echo waiting; while :; do sleep 0.05; done"
    parent.start("sh", "-c", script)
    parent.wait_for("waiting")
    parent.signal(signal.SIGUSR1)
    parent.wait_for("started")
    (orphan,) = parent.application_pids

    def parents():
        return {process.pid: process.parent for process in read_processes(parent.process.pid)}

    eventually(lambda: parents().get(orphan) == parent.process.pid, what="the orphan is adopted")
    os.kill(orphan, signal.SIGKILL)
    eventually(lambda: orphan not in parents(), what="the orphan is reaped")


def test_application_starts_before_any_slow_module_is_imported(parent):
    """An interpreter without `site` imports what the one in /opt/gossip imports."""
    code = """import sys
sys.path.insert(0, sys.argv.pop(1))
import os
before = set(sys.modules)
def list_modules(event, _):
    if event == "os.exec":
        print(*sorted(set(sys.modules) - before), flush=True)
sys.addaudithook(list_modules)
from gossip.cli.main import main
sys.exit(main())"""
    command = [sys.executable, "-IS", "-c", code, str(ROOT), "run", "--", "/bin/true"]
    done = subprocess.run(command, env=parent.variables, capture_output=True, text=True, check=True)
    assert done.stdout.split() == [
        "gossip",
        "gossip._lazy",
        "gossip.cli",
        "gossip.cli.main",
        "gossip.run",
        "gossip.run.command",
        "gossip.run.spawn",
        "gossip.system",
        "gossip.system.original_environment",
        "gossip.system.signals",
        "gossip.text",
        "gossip.text.escape",
    ]
