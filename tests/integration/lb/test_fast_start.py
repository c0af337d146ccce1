"""After a reboot, HAProxy serves even if the agent cannot start."""

import os
import socket
from pathlib import Path

import pytest
import trio

from lb.cli import run
from lb.daemon.fast_start import START_NAME, start_early
from tests.support.forked import Forked
from tests.support.real_haproxy import HOST, HAProxySite, end_haproxy, free_port
from tests.support.site import BALANCER
from tests.support.waiting import eventually_async

pytestmark = pytest.mark.haproxy


class Machine:
    """A host that runs `gossip-lb run --start-haproxy` and can be rebooted."""

    def __init__(self, folder: Path) -> None:
        self.site, self.gossip = HAProxySite(folder), (HOST, free_port())
        self.flags = {
            "config-path": self.site.config,
            "master-socket": self.site.sockets.master,
            "admin-socket": self.site.sockets.admin,
            "listen": f"{HOST}:{self.site.port}",
            "stats-bind": "",
            "bind": "{}:{}".format(*self.gossip),
            "rpc-addr": "",
            "profile": "local",
        }

    def start(self) -> Forked:
        flags = [f"--{name}={value}" for name, value in self.flags.items()]
        return Forked([*BALANCER, "run", "--start-haproxy", *flags], Path(os.devnull))

    async def reboot(self) -> None:
        """Run gossip-lb once, then simulate a power failure."""
        with self.start() as running:
            try:
                await eventually_async((self.site.directory / ".lb.good").exists, 60)
            finally:
                running.kill()
        await self.lose_haproxy()

    async def lose_haproxy(self) -> None:
        found = await self.site.haproxy.processes()
        assert found
        end_haproxy(found)

    async def code_without_an_address(self) -> int:
        """Run gossip-lb while another process holds the agent's port, and return the result."""
        with socket.create_server(self.gossip), self.start() as running:
            return await trio.to_thread.run_sync(running.wait, 60)


@pytest.mark.trio
@pytest.mark.system
async def test_haproxy_serves_after_a_reboot_although_the_agent_cannot_start(tmp_path: Path) -> None:
    machine = Machine(tmp_path)
    await machine.reboot()
    assert await machine.code_without_an_address() == 1
    await eventually_async(machine.site.haproxy.processes)
    await machine.lose_haproxy()


@pytest.mark.trio
@pytest.mark.parametrize("change", ["settings", "file"])
@pytest.mark.system
async def test_haproxy_serves_after_a_failed_start_although_something_has_changed(
    tmp_path: Path, change: str
) -> None:
    machine = Machine(tmp_path)
    await machine.reboot()
    if change == "settings":
        machine.flags["role"] = "other"
    else:
        machine.site.config.write_bytes(machine.site.config.read_bytes() + b"# edited\n")
    assert await machine.code_without_an_address() == 1
    await machine.lose_haproxy()


@pytest.mark.trio
@pytest.mark.system
async def test_haproxy_is_not_started_once_the_operator_starts_it(tmp_path: Path) -> None:
    machine = Machine(tmp_path)
    await machine.reboot()
    machine.flags["start-haproxy"] = "false"
    assert await machine.code_without_an_address() == 1
    machine.flags["mode"] = "misspelt"
    assert await machine.code_without_an_address() == 2
    assert await machine.site.haproxy.processes() is None


@pytest.mark.parametrize(
    ("kind", "reason"),
    [("array", "must be a table"), ("huge", "longer than"), ("pipe", "not a regular file")],
)
def test_unusable_settings_file_is_rejected_in_one_line(
    tmp_path: Path, capsys, kind: str, reason: str
) -> None:
    path = tmp_path / "lb.toml"
    if kind == "pipe":
        os.mkfifo(path)
    else:
        path.write_text("[[lb]]\n")
    if kind == "huge":
        os.truncate(path, 2**40)
    assert run(["run", f"--lb-config={path}", f"--config-path={tmp_path}/haproxy.cfg", f"--bind={HOST}"]) == 2
    (line,) = capsys.readouterr().err.splitlines()
    assert reason in line


@pytest.mark.parametrize("content", [b"", b"{}", b"\xff", b"[" * 70_000])
def test_damaged_start_record_is_ignored(tmp_path: Path, content: bytes) -> None:
    (tmp_path / START_NAME).write_bytes(content)
    (tmp_path / START_NAME).chmod(0o600)
    start_early({"config_path": str(tmp_path / "haproxy.cfg")}, None)
