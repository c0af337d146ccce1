"""Who may read and change the keys: root, the agent's user, and clients that have the RPC token."""

import os
import signal
import socket
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest
import trio

from gossip.agent.ipc.clients import peer_uid
from gossip.ipc.client import Client, KeyChangeError
from gossip.ipc.protocol import Command
from gossip.system.socket_owner import tcp_socket_owner
from tests.integration.agent.keys_harness import NEW, OLD
from tests.support.agents import OURS
from tests.support.waiting import TIMEOUT, eventually

NOBODY = 65534

needs_serf = pytest.mark.needs("serf", "other_user")
needs_ipv6 = pytest.mark.needs("ipv6")


@contextmanager
def as_nobody() -> Iterator[None]:
    """Make `nobody` the owner of the sockets that the block opens."""
    os.seteuid(NOBODY)
    try:
        yield
    finally:
        os.seteuid(0)


def serf(user, agent, command, *options):
    words = ["serf", command, f"-rpc-addr={agent.rpc}", *options]
    return subprocess.run(words, user=user, capture_output=True, text=True, timeout=30, check=False)


@needs_serf
def test_serfs_client_manages_keys_as_root_but_not_as_another_user(cluster):
    agent = cluster.start(OURS, "c1", f"-encrypt={OLD}")
    for options in (["-list"], ["-install", NEW], ["-use", OLD], ["-remove", NEW]):
        done = serf(NOBODY, agent, "keys", *options)
        assert (done.returncode, "permission denied" in done.stdout) == (1, True)
    assert "_serf_' prefix" in serf(NOBODY, agent, "query", "_serf_list-keys").stdout
    assert "alive" in serf(NOBODY, agent, "members").stdout
    listed = serf(0, agent, "keys", "-list").stdout
    assert (OLD in listed, NEW in listed) == (True, False)


@needs_serf
def test_the_token_lets_any_user_manage_keys(cluster):
    def is_running(agent):
        return "agent running" in agent.log.read_text()

    agent = cluster.start(OURS, "c1", f"-encrypt={OLD}", "-rpc-auth=secret", reply=is_running)
    assert OLD in serf(NOBODY, agent, "keys", "-list", "-rpc-auth=secret").stdout
    assert OLD not in serf(NOBODY, agent, "keys", "-list").stdout


@pytest.mark.needs("other_user")
def test_a_refused_client_can_use_its_connection_for_other_commands(cluster):
    agent = cluster.start(OURS, "c1", f"-encrypt={OLD}")
    with as_nobody(), Client(agent.rpc) as client:
        with pytest.raises(KeyChangeError, match="permission denied"):
            client.change_key(Command.LIST_KEYS)
        assert [member.name for member in client.members()] == ["c1"]


def test_key_change_is_hidden_from_the_log_and_event_handlers(cluster, tmp_path):
    seen = tmp_path / "seen"
    handler = f"-event-handler=query=(env; cat) >>{seen}"
    (tmp_path / "key").write_text(OLD)
    agent = cluster.start(OURS, "c1", f"-encrypt-file={tmp_path}/key", "-log-level=trace", handler)
    with Client(agent.rpc) as client:
        client.change_key(Command.INSTALL_KEY, NEW)
        assert set(client.change_key(Command.LIST_KEYS).keys) == {OLD, NEW}
    agent.run("query", "-timeout=100ms", "last")
    eventually(lambda: seen.exists() and "=last" in seen.read_text(), 20, "the handler")
    agent.signal(signal.SIGTERM)
    agent.wait(TIMEOUT)
    assert "_serf_" not in seen.read_text()
    assert not [key for key in (OLD, NEW, "1234567890123456") if key in agent.log.read_text()]


@pytest.mark.needs("other_user")
@pytest.mark.parametrize(
    ("listen", "connect"),
    [
        ("127.0.0.1", "127.0.0.1"),
        pytest.param("127.0.0.1", "::ffff:127.0.0.1", marks=needs_ipv6),
        pytest.param("::ffff:127.0.0.1", "127.0.0.1", marks=needs_ipv6),
        pytest.param("::1", "::1", marks=needs_ipv6),
    ],
)
def test_tcp_clients_user_is_known_until_it_closes_its_socket(listen, connect):
    """The kernel lists a closed socket as root's, and its last request may still be unread."""

    def new_socket(host):
        return socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET)

    with new_socket(listen) as listener:
        listener.bind((listen, 0))
        listener.listen()
        with as_nobody():
            client = new_socket(connect)
        with client:
            client.connect((connect, listener.getsockname()[1]))
            with trio.socket.from_stdlib_socket(listener.accept()[0]) as accepted:
                assert trio.run(peer_uid, accepted) == NOBODY
                client.close()
                assert trio.run(peer_uid, accepted) is None


def test_tcp_clients_user_is_found_without_reading_the_table_of_all_sockets(monkeypatch):
    """A busy web server has tens of thousands of sockets, and `AgentClient` connects for each call."""
    opened = []
    real_open = Path.open

    def recording_open(path, *args, **options):
        opened.append(path)
        return real_open(path, *args, **options)

    with socket.create_server(("127.0.0.1", 0)) as listener, socket.create_connection(listener.getsockname()):
        monkeypatch.setattr(Path, "open", recording_open)
        with trio.socket.from_stdlib_socket(listener.accept()[0]) as accepted:
            assert trio.run(peer_uid, accepted) == os.geteuid()
    assert Path("/proc/self/net/tcp") not in opened


def test_listener_is_not_taken_for_a_client_that_had_its_port():
    with socket.create_server(("127.0.0.1", 0)) as listener:
        assert tcp_socket_owner(listener.getsockname(), ("127.0.0.1", 7373)) is None
