"""The same container with and without the agent: as described in docs/howto/containers-own-image.md."""

import pty
import subprocess
from typing import NamedTuple

import pytest

from tests.e2e.containers.build import build_application, build_with_agent
from tests.e2e.containers.engine import COMMAND_TIMEOUT, EngineError, Images, docker
from tests.e2e.containers.own_images import (
    GOSSIP,
    SERVICE,
    one_slow_post,
    run_once,
    started,
    wait_for_agent,
    wait_for_log,
)
from tests.support.waiting import accepts_connections, eventually

pytestmark = [pytest.mark.docker, pytest.mark.timeout(600)]

IDLE = "echo started; while :; do sleep 0.1; done"


class Pair(NamedTuple):
    plain: str
    with_agent: str


@pytest.fixture(scope="module")
def pair(images: Images) -> Pair:
    return Pair(build_application(images, "busybox"), build_with_agent(images, "busybox"))


def test_variables_are_the_same(pair: Pair) -> None:
    variables = (
        "spring.profiles.active=a b",
        "EMPTY=",
        "LINES=1\n2",
        "LANG=C",
        "NAME=é",
        "LD_PRELOAD=/absent.so",
        "OPENSSL_CONF=/absent",
        "PYTHONHOME=/absent",
        "GLIBC_TUNABLES=glibc.malloc.arena_max=2:glibc.malloc.check=0",
    )
    options = (*SERVICE, "--hostname=app", *(f"--env={variable}" for variable in variables))
    plain, with_agent = (run_once("none", *options, image, "env", "-0")[1].split("\0") for image in pair)
    assert sorted(with_agent) == sorted(plain)  # Docker shuffles them
    assert set(variables) <= set(plain)


def test_one_off_command_has_the_same_streams_process_state_and_exit_code(pair: Pair) -> None:
    script = """cat; printf '<%s>' "$@"; id; pwd; umask; ulimit -a; ls /proc/self/fd
        cat /proc/self/oom_score_adj
        grep -E '^(SigBlk|SigIgn|Cap)' /proc/self/status; echo error >&2; exit 7"""
    options = (*SERVICE, "--user=1234:5678", "--workdir=/lib")
    command = ("sh", "-c", script, "-", "a b", "", "--help")
    plain, with_agent = (run_once("none", *options, image, *command, stdin="input") for image in pair)
    assert with_agent == plain
    code, output, errors = plain
    assert (code, errors) == (7, "error\n")
    assert output.startswith("input<a b><><--help>uid=1234")


@pytest.mark.soak
@pytest.mark.parametrize(("program", "code"), [("true", 0), ("/etc/hosts", 126), ("absent", 127)])
def test_exit_code_is_the_same(pair: Pair, program: str, code: int) -> None:
    assert [run_once("none", *SERVICE, image, program)[0] for image in pair] == [code, code]


def test_invalid_agent_setting_stops_the_application_with_one_line(pair: Pair) -> None:
    code, output, errors = run_once("none", "-e", "GOSSIP_SERVICES=web=http", pair.with_agent)
    assert (code, output, errors.count("\n")) == (2, "", 1), errors


@pytest.mark.soak
@pytest.mark.parametrize("variant", Pair._fields)
def test_shell_on_a_terminal_has_job_control_and_ctrl_c_ends_only_its_job(pair: Pair, variant: str) -> None:
    controller, terminal = pty.openpty()
    with (
        open(controller, "wb", buffering=0) as keyboard,  # noqa: PTH123
        open(terminal, "rb") as screen,  # noqa: PTH123
        started("none", "-it", *SERVICE, getattr(pair, variant), "sh") as container,
    ):
        client = subprocess.Popen(["docker", "attach", container.id], stdin=screen, stdout=screen)
        keyboard.write(b"sh -c 'tty; exec sleep 600'\n")
        wait_for_log(container, "/dev/pts/0")
        keyboard.write(b"\x03")
        wait_for_log(container, "^C")
        keyboard.write(b"exit $(($? + 1))\n")
        assert client.wait(COMMAND_TIMEOUT) == 131
        assert "job control turned off" not in container.logs


@pytest.mark.parametrize("variant", Pair._fields)
def test_worker_gets_each_signal_once(pair: Pair, variant: str) -> None:
    names = ("HUP", "USR1", "USR2", "WINCH", "ALRM")
    traps = "".join(f"trap 'echo {name}' {name}; " for name in names)
    script = f"{traps} trap 'echo QUIT; exit 3' QUIT; {IDLE}"
    with started(
        "none", *SERVICE, "--stop-signal=QUIT", getattr(pair, variant), "sh", "-c", script
    ) as worker:
        wait_for_log(worker, "started")
        for name in names:
            docker("kill", "-s", name, worker.id)
            wait_for_log(worker, name)
        worker.stop(grace=50)
        assert (worker.exit_code, docker("logs", worker.id).split()) == (3, ["started", *names, "QUIT"])


@pytest.mark.parametrize("variant", Pair._fields)
def test_application_that_switches_user_gets_signals_without_cap_kill(pair: Pair, variant: str) -> None:
    options = (*SERVICE, "--cap-drop=ALL", "--cap-add=SETUID", "--cap-add=SETGID")
    like_gosu = ("nsenter", "-F", "-S", "1234", "-G", "1234", "sh")  # only changes the user and group
    script = f"trap 'id -u' HUP; trap 'exit 3' TERM; {IDLE}"
    with started("none", *options, getattr(pair, variant), *like_gosu, "-c", script) as container:
        wait_for_log(container, "started")
        docker("kill", "-s", "HUP", container.id)
        wait_for_log(container, "1234")
        container.stop(grace=50)
        assert container.exit_code == 3


@pytest.mark.soak
def test_worker_never_joins_and_says_so_once(pair: Pair, standalone_network: str) -> None:
    with started(standalone_network, *SERVICE, pair.with_agent, "sleep", "600") as worker:
        eventually(lambda: "port is closed" in worker.logs, 180, "the agent has waited for a minute")
        assert worker.logs.count("\n") == 1
        with pytest.raises(EngineError, match="exit code 1"):
            worker.execute(GOSSIP, "members")


@pytest.mark.soak
@pytest.mark.parametrize(
    ("command", "code"), [(("sleep", "600"), 143), ((), 0)], ids=["no-handler", "shell-form"]
)
def test_stop_signal_that_process_1_would_ignore_takes_effect(
    pair: Pair, standalone_network: str, command: tuple[str, ...], code: int
) -> None:
    with started(standalone_network, pair.plain, *command) as plain:
        plain.stop(grace=2)
        assert plain.exit_code == 137
    with started(standalone_network, pair.with_agent, *command) as container:
        wait_for_agent(container)
        container.stop(grace=50)
        assert container.exit_code == code
        assert docker("logs", container.id) == "", "the agent logs only to standard error"
        assert "leaving gracefully" in container.logs


@pytest.mark.soak
@pytest.mark.parametrize("variant", Pair._fields)
def test_post_of_20_s_finishes_during_a_stop(pair: Pair, standalone_network: str, variant: str) -> None:
    with started(standalone_network, *SERVICE, getattr(pair, variant), "server") as container:
        eventually(lambda: accepts_connections(container.address, 8000), what="the server listens")
        with one_slow_post(container.address, 8000) as load:
            wait_for_log(container, "waiting for 20 s")
            container.stop(grace=60)
        assert (len(load.exchanges), load.problems, container.exit_code) == (1, {}, 0)
