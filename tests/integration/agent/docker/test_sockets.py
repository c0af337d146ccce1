"""Where the agent looks for Docker or Podman. No test here connects to a socket."""

import os

import pytest

from gossip.agent.docker.sockets import (
    DOCKER_SOCKET,
    ROOTFUL_PODMAN_SOCKET,
    candidate_sockets,
    first_existing,
)

ROOTLESS = "/run/user/1000/podman/podman.sock"


@pytest.mark.parametrize(
    ("configured", "environ", "expected"),
    [
        ("/a", {"DOCKER_HOST": "unix:///b", "CONTAINER_HOST": "unix:///c"}, ("/a",)),
        ("", {"DOCKER_HOST": "unix:///b", "CONTAINER_HOST": "unix:///c"}, ("/b",)),
        ("", {"CONTAINER_HOST": "unix:///c"}, (DOCKER_SOCKET, "/c")),
        ("", {"CONTAINER_HOST": "ssh://core@build/c"}, (DOCKER_SOCKET, ROOTLESS, ROOTFUL_PODMAN_SOCKET)),
        ("", {"XDG_RUNTIME_DIR": "/d"}, (DOCKER_SOCKET, "/d/podman/podman.sock", ROOTFUL_PODMAN_SOCKET)),
    ],
)
def test_an_explicit_socket_wins_and_docker_precedes_podman(monkeypatch, configured, environ, expected):
    monkeypatch.setattr(os, "geteuid", lambda: 1000)
    assert candidate_sockets(configured, environ) == expected


def test_the_first_existing_path_is_chosen(tmp_path):
    paths = [str(tmp_path / name) for name in ("docker", "podman")]
    assert first_existing(paths) == paths[0]
    (tmp_path / "podman").touch()
    assert first_existing(paths) == paths[1]
