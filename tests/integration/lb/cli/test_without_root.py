"""An ordinary user can start gossip-lb, or is told in one line what to change."""

import os
import shutil
import signal
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from tests.support.abilities import NOBODY
from tests.support.real_haproxy import HOST, free_port
from tests.support.waiting import TIMEOUT, eventually

pytestmark = pytest.mark.haproxy

GOSSIP_LB = (sys.executable, "-m", "lb")


@pytest.fixture
def home():
    with TemporaryDirectory(dir="/tmp") as name:
        os.chown(name, NOBODY, NOBODY)
        Path(name, "roots").mkdir(mode=0o755)
        yield Path(name)


def run_command(home):
    return [
        *(*GOSSIP_LB, "run", "--start-haproxy", "--stop-haproxy-on-exit"),
        *(f"--bind={HOST}:0", "--rpc-addr=", "--stats-bind=", f"--listen={HOST}:{free_port()}"),
        *(f"--config-path={home}/haproxy.cfg", f"--master-socket={home}/m", f"--admin-socket={home}/a"),
    ]


@pytest.mark.needs("other_user")
@pytest.mark.parametrize("flag", ["--master-socket={}/roots/m", "--admin-socket={}/roots/missing/a"])
def test_socket_that_needs_root_is_one_error_with_the_flags(home, flag):
    command = [*run_command(home), flag.format(home)]
    done = subprocess.run(command, user=NOBODY, capture_output=True, text=True, timeout=TIMEOUT, check=False)
    assert (done.returncode, done.stderr.count("\n")) == (2, 1), done.stderr
    assert "--master-socket, --admin-socket and --config-path" in done.stderr


@pytest.mark.needs("other_user")
def test_haproxy_starts_with_those_flags(home):
    with subprocess.Popen(run_command(home), user=NOBODY) as process:
        try:
            eventually((home / "a").is_socket)
        finally:
            process.terminate()


@pytest.mark.needs("netns")
def test_as_process_1_gossip_lb_stops_haproxy_before_the_kernel_kills_it(home):
    command = [word for word in run_command(home) if word != "--stop-haproxy-on-exit"]
    in_container = ["unshare", "--pid", "--kill-child", "--mount-proc", *command]
    log = home / "log"
    with log.open("w") as output, subprocess.Popen(in_container, stderr=output) as process:
        try:
            eventually(lambda: "haproxy supervised" in log.read_text(), what=log.read_text)
            (child,) = Path(f"/proc/{process.pid}/task/{process.pid}/children").read_text().split()
            os.kill(int(child), signal.SIGTERM)
            process.wait(TIMEOUT)
        finally:
            process.kill()
    assert "haproxy stopped" in log.read_text()


@pytest.mark.needs("netns")
def test_haproxy_is_found_in_usr_sbin(tmp_path):
    shutil.copy(shutil.which("haproxy"), tmp_path)
    script = 'mount --bind "$0" /usr/sbin && PATH=/absent exec "$@"'
    flags = [f"--{name}={tmp_path}/{name[0]}" for name in ("config-path", "master-socket")]
    command = ["unshare", "--net", "--mount", "sh", "-c", script, tmp_path, *GOSSIP_LB, "check", *flags]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert "ok    haproxy is installed" in done.stdout, done.stderr
