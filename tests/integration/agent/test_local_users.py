"""Every local user may read through an agent. Changes need root, its user, its group or its token."""

import grp
import os
import socket
import subprocess
import threading
from functools import partial

import pytest
import trio

from gossip.agent.access import Access
from gossip.agent.ipc.clients import client_access
from tests.support import forked
from tests.support.agents import OURS
from tests.support.users import WWW_DATA, become, gossip_as
from tests.support.waiting import TIMEOUT, eventually

pytestmark = pytest.mark.needs("other_user")

DEPLOYER, TEAM, NOGROUP = 4242, 4300, 65534
CHANGES = (
    ("tags", "--set", "svc.web=8001"),
    ("event", "restart"),
    ("query", "--timeout", "100ms", "restart"),
    ("query", "--timeout", "100ms", "lb-health"),
    ("join", "127.0.0.1:1"),
    ("force-leave", "web-2"),
    ("reload",),
    ("leave",),
    ("weight", "web", "5"),
    ("drain",),
    ("deploy", "--", "true"),
)


def start_in_group(cluster, gid, *options):
    return cluster.start(("setpriv", f"--regid={gid}", "--clear-groups", *OURS), "web-1", *options)


def test_other_user_gets_one_line_for_each_change_and_changes_nothing(cluster, tmp_path):
    ran = tmp_path / "ran"
    handler = f"-event-handler=user,query=echo $SERF_USER_EVENT$SERF_QUERY_NAME >>{ran}"
    agent = cluster.start(OURS, "web-1", "-service=web=8000", handler)
    before = agent.members()
    for change in CHANGES:
        done = gossip_as(WWW_DATA, agent, *change)
        lines = (done.stdout + done.stderr).splitlines()
        assert done.returncode != 0, change
        assert len(lines) == 1, (change, lines)
        assert "permission denied" in lines[0], change
        assert "use sudo, add the user to the group gossip" in lines[0], change
    agent.run("event", "last")
    eventually(lambda: ran.exists() and ran.read_text(), TIMEOUT, "the handler")
    assert ran.read_text() == "last\n"
    assert agent.members() == before


def test_other_user_reads_what_root_reads(cluster):
    agent = cluster.start(OURS, "web-1", "-service=web=8000")
    for command in ("members", "status", "info", "doctor", "reachability"):
        done = gossip_as(WWW_DATA, agent, command)
        assert "denied" not in done.stdout + done.stderr
        assert done.returncode == agent.run(command).returncode, command


def test_member_of_the_agents_group_changes_things_but_gets_no_key(cluster):
    agent = start_in_group(cluster, TEAM, "-service=web=8000")
    assert gossip_as(DEPLOYER, agent, "event", "restart").returncode == 1
    for change in (("event", "restart"), ("tags", "--set", "zone=eu"), ("weight", "web", "5")):
        assert gossip_as(DEPLOYER, agent, *change, groups=[TEAM]).returncode == 0, change
    done = gossip_as(DEPLOYER, agent, "keys", "--list", groups=[TEAM])
    assert "permission denied" in done.stdout + done.stderr


def test_group_in_the_user_database_counts(cluster):
    agent = start_in_group(cluster, grp.getgrnam("www-data").gr_gid)
    line = [*OURS, "event", f"--rpc-addr={agent.rpc}", "restart"]
    assert forked.ask(line, TIMEOUT, prepare=partial(become, WWW_DATA, TEAM, [])).returncode == 0


def test_nogroup_is_no_permission(cluster):
    agent = start_in_group(cluster, NOGROUP)
    assert gossip_as(DEPLOYER, agent, "event", "restart", groups=[NOGROUP]).returncode == 1


@pytest.mark.needs("serf")
def test_serfs_client_shows_the_denial_and_may_use_the_token(cluster):
    def serf(agent, command, *words):
        line = ["serf", command, f"-rpc-addr={agent.rpc}", *words]
        return subprocess.run(
            line,
            user=WWW_DATA,
            group=WWW_DATA,
            extra_groups=[],
            capture_output=True,
            text=True,
            timeout=TIMEOUT,
            check=False,
        )

    agent = cluster.start(OURS, "web-1")
    for change in (
        ("tags", "-set", "a=b"),
        ("event", "x"),
        ("query", "x"),
        ("join", "127.0.0.1:1"),
        ("leave",),
    ):
        done = serf(agent, *change)
        assert (done.returncode, "permission denied" in done.stdout) == (1, True), change
    guarded = cluster.start(
        OURS, "web-2", "-rpc-auth=t", reply=lambda a: "agent running" in a.log.read_text()
    )
    assert serf(guarded, "event", "-rpc-auth=t", "x").returncode == 0


def test_local_client_gains_nothing_by_closing_its_socket():
    """The kernel then no longer names the user, as for a client on another host."""
    with socket.create_server(("127.0.0.2", 0)) as listener:
        with socket.create_connection(listener.getsockname(), source_address=("127.0.0.3", 0)):
            accepted = trio.socket.from_stdlib_socket(listener.accept()[0])
        with accepted:
            assert trio.run(client_access, accepted) is Access.READ


@pytest.mark.trio
async def test_hung_user_database_does_not_delay_the_agents_exit(monkeypatch):
    scope, resumed, has_returned = trio.CancelScope(), threading.Event(), threading.Event()

    def hung_lookup(uid):
        token.run_sync_soon(scope.cancel)
        resumed.wait(TIMEOUT)
        has_returned.set()
        raise KeyError(uid)

    token = trio.lowlevel.current_trio_token()
    monkeypatch.setattr("pwd.getpwuid", hung_lookup)
    with (
        socket.create_server(("127.0.0.1", 0)) as listener,
        socket.create_connection(listener.getsockname()) as client,
        trio.socket.from_stdlib_socket(listener.accept()[0]) as accepted,
        scope,
    ):
        os.fchown(client.fileno(), DEPLOYER, -1)
        await client_access(accepted)
    assert scope.cancelled_caught
    assert not has_returned.is_set()
    resumed.set()
