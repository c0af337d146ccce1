"""An agent that cannot or must not use the engine's socket. tests/e2e/containers uses real engines."""

import os
import socket

import pytest
import trio

from gossip.agent.agent import Extension
from gossip.agent.docker import watcher
from gossip.errors import ConfigError, StartError
from tests.integration.agent.harness import running


async def test_an_agent_without_an_engine_runs_and_logs_the_reason(tmp_path, caplog):
    path = str(tmp_path / "none")
    async with running("a", "127.1.78.1", docker=True, docker_socket=path, tags={"a": "1"}) as a:
        assert a.driver.node.tags == {"a": "1"}
        (line,) = [each for each in caplog.records if "cannot follow the container engine" in each.message]
        assert (line.socket, line.reason) == (path, "no such file or directory")


async def test_an_agent_inside_a_balancer_does_not_open_the_socket(tmp_path, caplog):
    balancer = Extension(allows_docker=False)
    path = tmp_path / "docker.sock"
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM | socket.SOCK_NONBLOCK) as engine:
        engine.bind(str(path))
        engine.listen()
        async with running("a", "127.1.78.2", docker=True, docker_socket=str(path), extension=balancer):
            assert "does not read the engine's socket" in caplog.text
            with pytest.raises(
                BlockingIOError
            ):  # an agent that follows containers connects before it is ready
                engine.accept()


async def test_a_remote_docker_host_is_a_configuration_error(monkeypatch):
    monkeypatch.setenv("DOCKER_HOST", "tcp://10.0.0.1:2375")
    with pytest.raises((ConfigError, ExceptionGroup)) as caught:
        async with running("a", "127.1.78.3", docker=True):
            pass
    assert caught.group_contains(ConfigError, match="DOCKER_HOST: 'tcp://10.0.0.1:2375'")


@pytest.mark.needs("local_disk")
async def test_the_agent_exits_if_its_socket_is_a_stale_mount(tmp_path, monkeypatch):
    monkeypatch.setattr(watcher, "STALE_SOCKET_TIMEOUT", 0.0)
    path = tmp_path / "docker.sock"
    with socket.socket(socket.AF_UNIX) as engine:
        engine.bind(str(path))
    pinned = os.open(path, os.O_PATH)  # holds on to the inode as a bind mount does, but needs no root

    async def delete_the_socket():
        async with running("a", "127.1.78.4", docker=True, docker_socket=f"/proc/self/fd/{pinned}"):
            path.unlink()
            await trio.sleep(20)

    try:
        with pytest.raises(ExceptionGroup) as caught:
            await delete_the_socket()
    finally:
        os.close(pinned)
    assert caught.group_contains(StartError, match="a restart of this container mounts the new socket")
