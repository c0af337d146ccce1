"""Find the Unix socket of Docker or Podman, and detect a mounted socket that can never work again."""

import os
from collections.abc import Mapping, Sequence
from contextlib import suppress
from pathlib import Path

from gossip.agent.config.validators import engine_text
from gossip.errors import ConfigError

DOCKER_SOCKET = "/var/run/docker.sock"
ROOTFUL_PODMAN_SOCKET = "/run/podman/podman.sock"


def candidate_sockets(configured: str, environ: Mapping[str, str]) -> Sequence[str]:
    """Return the paths at which to look for the engine, in order of preference.

    `configured` is the setting ``docker_socket``. That setting and DOCKER_HOST rule out all other paths.

    Raises:
        ConfigError: DOCKER_HOST names a remote engine.
    """
    try:
        explicit = configured or engine_text(environ.get("DOCKER_HOST", ""))
    except ValueError as error:
        raise ConfigError(f"docker: environment variable DOCKER_HOST: {error}") from None
    if explicit:
        return (explicit,)
    # A remote CONTAINER_HOST is not an error: it may be meant for the podman command on a Docker host.
    with suppress(ValueError):
        if podman := engine_text(environ.get("CONTAINER_HOST", "")):
            return DOCKER_SOCKET, podman
    runtime_dir = environ.get("XDG_RUNTIME_DIR") or f"/run/user/{os.geteuid()}"
    rootless = f"{runtime_dir}/podman/podman.sock"
    if os.geteuid() == 0:
        return DOCKER_SOCKET, ROOTFUL_PODMAN_SOCKET, rootless
    return DOCKER_SOCKET, rootless, ROOTFUL_PODMAN_SOCKET


def first_existing(candidates: Sequence[str]) -> str:
    """Return the first candidate that exists, or the first candidate if none does."""
    for path in candidates:
        try:
            Path(path).stat()
        except PermissionError:
            return path  # the directory exists, and connecting reports the missing permission
        except OSError:
            continue
        return path
    return candidates[0]


def is_stale_mount(path: str) -> bool:
    """Return whether `path` is a bind mount of a socket that the engine has deleted.

    A restarted engine creates a new socket, but a bind mount of the file keeps pointing to the old inode.
    """
    try:
        return Path(path).stat().st_nlink == 0
    except OSError:
        return False
