"""Inspection of HAProxy's user, network namespace, working directory and environment."""

import os
import signal
import socket
import subprocess
import sys
from pathlib import Path
from subprocess import PIPE

import pytest
import trio

from lb.haproxy.config.parser import find_digest
from lb.haproxy.process import inspection
from lb.haproxy.process.inspection import (
    environment,
    shares_network_namespace,
    worker_user_and_group,
    working_directory,
)
from tests.support import haproxy_program
from tests.support.real_haproxy import HAProxySite
from tests.support.waiting import eventually

AS_ROOT = pytest.mark.needs("root")


@pytest.fixture
def haproxy_user(monkeypatch: pytest.MonkeyPatch) -> str:
    """An existing user and group in place of ``haproxy``, which only an installed HAProxy package creates."""
    monkeypatch.setattr(inspection, "NAME", "daemon")
    return "daemon"


@AS_ROOT
def test_haproxy_started_by_root_switches_to_the_haproxy_user(tmp_path: Path, haproxy_user: str) -> None:
    assert worker_user_and_group(tmp_path / "m.sock", is_started_by_us=True) == (haproxy_user, haproxy_user)


def test_user_is_not_switched_if_the_haproxy_user_does_not_exist(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(inspection, "NAME", "no-such-user")
    assert worker_user_and_group(tmp_path / "m.sock", is_started_by_us=True) is None


@AS_ROOT
@pytest.mark.usefixtures("haproxy_user")
def test_running_master_that_is_not_root_keeps_its_user(tmp_path: Path) -> None:
    path = tmp_path / "m.sock"
    with socket.socket(socket.AF_UNIX) as listener:
        listener.bind(str(path))
        os.seteuid(65534)
        try:
            listener.listen()  # SO_PEERCRED reports the user who called listen()
        finally:
            os.seteuid(0)
        assert worker_user_and_group(path, is_started_by_us=False) is None
        assert inspection.master_user(path) is None, "the ID that also stands for an unknown user"
        assert worker_user_and_group(path, is_started_by_us=True) is not None


@pytest.mark.needs("netns")
@pytest.mark.parametrize(("command", "is_ours"), [([], True), (["unshare", "-n"], False)])
def test_master_in_another_network_namespace_is_detected(
    tmp_path: Path, command: list[str], is_ours: bool
) -> None:
    path = tmp_path / "m.sock"
    assert shares_network_namespace(path)
    listen = (
        f"import socket; s = socket.socket(1); s.bind({str(path)!r}); s.listen(); print(flush=True); input()"
    )
    with subprocess.Popen([*command, sys.executable, "-c", listen], stdin=PIPE, stdout=PIPE) as master:
        try:
            master.stdout.readline()
            assert shares_network_namespace(path) == is_ours
        finally:
            master.kill()


@pytest.mark.haproxy
def test_working_directory_is_read_only_from_a_haproxy_process(tmp_path: Path) -> None:
    site = HAProxySite(tmp_path)
    site.config.write_bytes(site.content({}))
    site.haproxy.reset_state_file()
    assert working_directory(site.sockets.master) == Path.cwd()
    command = haproxy_program.command_line(site.config, master_socket=site.sockets.master)
    with subprocess.Popen(command, cwd="/usr", stderr=subprocess.DEVNULL, start_new_session=True) as running:
        try:
            eventually(lambda: working_directory(site.sockets.master) == Path("/usr"), 20, "the master")
            for _ in range(2):
                eventually(lambda: inspection.files_read_by(site.sockets.master) == (site.config,))
                site.sockets.master.unlink(missing_ok=True)  # as during a reload
        finally:
            os.killpg(running.pid, signal.SIGKILL)  # a master that is starting would miss SIGTERM
    with socket.socket(socket.AF_UNIX) as stranger:
        stranger.bind(str(tmp_path / "s.sock"))
        stranger.listen()
        assert working_directory(tmp_path / "s.sock") == Path.cwd()


@pytest.mark.haproxy
@pytest.mark.trio
async def test_worker_environment_is_read_to_its_end(
    site: HAProxySite, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(inspection, "_SOCKET_TIMEOUT", 600.0)  # a read that waits for more would hang
    content = site.content({})
    async with site.running(content):
        found = await trio.to_thread.run_sync(environment, site.sockets.master)
        assert found is not None
        assert found["LB_DIGEST"] == find_digest(content)[1]
