"""The watchdog puts ejected servers back into rotation when gossip-lb exits or hangs."""

import os
import subprocess
import sys

import pytest

from lb.haproxy.api import show_stat
from lb.haproxy.api.blocking_socket import send_command
from lb.haproxy.api.show_servers import AdminState
from lb.haproxy.failover import watchdog
from lb.policy.view import ServerName, Traffic
from tests.support.real_haproxy import web_servers

EJECTED, DEPLOYING = ServerName("web", "ejected"), ServerName("web", "deploying")
PIPE_CAPACITY = 65536


def heartbeat(site, *servers):
    paths = str(site.sockets.admin), str(site.sockets.state_file)
    return watchdog.Heartbeat(*paths, [str(server) for server in servers]).encode()


def exit_after(heartbeats):
    """Act as a gossip-lb whose processes all get SIGTERM after it has sent `heartbeats`."""
    with subprocess.Popen([sys.executable, "-m", watchdog.__name__], stdin=subprocess.PIPE) as process:
        # This write ends only once the watchdog reads, and the first heartbeat takes several reads.
        process.stdin.write(heartbeats.replace(b"[", b"[" + b" " * 3 * PIPE_CAPACITY, 1))
        process.terminate()
    assert process.returncode == 0


def hang_after(heartbeats):
    """Act as a gossip-lb that keeps the pipe open after it has sent `heartbeats`."""
    reader, writer = os.pipe()
    os.write(writer, heartbeats)
    watchdog.watch(reader, timeout=0)
    os.close(reader)
    os.close(writer)


async def drained(site):
    servers, *_ = await show_stat.parse(send_command(site.sockets.admin, "show stat", 20))
    return {name for name, server in servers.items() if server.traffic is Traffic.DRAINED}


@pytest.mark.haproxy
@pytest.mark.trio
async def test_only_the_servers_of_the_last_complete_heartbeat_return(site):
    state_file = site.sockets.state_file
    outdated, last = heartbeat(site, DEPLOYING), heartbeat(site, ServerName("web", "removed"), EJECTED)
    async with web_servers("ejected", "deploying") as ports, site.running(site.content(ports)):
        for fail_after, heartbeats in ((exit_after, last), (hang_after, outdated + last + outdated[:-2])):
            await site.haproxy.runtime.set_states([EJECTED, DEPLOYING], AdminState.DRAIN)
            await site.haproxy.save_states(dict.fromkeys([EJECTED, DEPLOYING], AdminState.DRAIN))
            rows = state_file.read_text().splitlines()
            (ejected_row,) = [row for row in rows if " ejected " in row]

            fail_after(heartbeats)

            assert await drained(site) == {DEPLOYING}
            assert state_file.read_text().splitlines() == [row for row in rows if row != ejected_row]

        state_file.unlink()
        hang_after(outdated)
        assert await drained(site) == set()


def test_a_stopped_haproxy_does_not_start_with_the_ejections(site):
    site.sockets.state_file.write_text("1\n3 web 1 ejected 10.0.0.1\n")
    site.sockets.state_file.chmod(0o640)  # HAProxy may run as another user
    hang_after(heartbeat(site, EJECTED))
    assert site.sockets.state_file.read_text() == "1\n"
    assert site.sockets.state_file.stat().st_mode & 0o777 == 0o640


def test_the_state_file_is_not_replaced_without_an_ejection(site):
    site.sockets.state_file.write_text("1\n")
    inode = site.sockets.state_file.stat().st_ino
    hang_after(b"")
    hang_after(heartbeat(site, EJECTED) + heartbeat(site))
    assert site.sockets.state_file.stat().st_ino == inode
