"""A host for the rig with a current Docker Engine, BuildKit, Bake and the containerd image store.

``make .peers/docker`` unpacks the engine. The rig has no outside route, so builds download their packages
through `package_mirrors`, which is closed again before a site starts.
"""

import os
import select
import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from pathlib import Path
from socketserver import ThreadingTCPServer
from threading import Thread
from typing import ClassVar

from tests.e2e.containers.engine import BUILD_TIMEOUT, Address
from tests.e2e.containers.rig import DockerHost, Rig
from tests.support.paths import ROOT

ENGINE = ROOT / ".peers/docker"
MIRRORS = (("deb.debian.org", 80), ("pypi.org", 443), ("files.pythonhosted.org", 443))
FIRST_MIRROR_NUMBER = 240
"""The last part of the first mirror's address on the switch."""


def _path_variable() -> str:
    return f"PATH={ENGINE}/bin:{ENGINE}/sbin:{os.environ['PATH']}"


class CurrentDockerHost(DockerHost):
    """A host whose daemon and client are those in `ENGINE`."""

    storage_settings: ClassVar = {"features": {"containerd-snapshotter": True}}
    builder_variables: ClassVar = {"DOCKER_BUILDKIT": "1"}

    @property
    def login(self) -> list[str]:
        return [*super().login, _path_variable()]

    @property
    def client(self) -> list[str]:
        return [*super().client, _path_variable()]


def install_plugins(folder: Path) -> str:
    """Link the engine's buildx and Compose into `folder`, and return the value for DOCKER_CONFIG."""
    (folder / "cli-plugins").symlink_to(ENGINE / "libexec/docker/cli-plugins")
    return str(folder)


class _Forwarder(ThreadingTCPServer):
    """Listens at `address`, on the port of `mirror`, and forwards each connection to that mirror."""

    allow_reuse_address = True
    daemon_threads = True

    def __init__(self, address: str, mirror: Address) -> None:
        _, port = self._mirror = mirror
        super().__init__((address, port), None)

    def finish_request(self, request: socket.socket, client_address: Address) -> None:
        with suppress(OSError), socket.create_connection(self._mirror) as mirror:
            peers = {request: mirror, mirror: request}
            while readable := select.select(peers, (), (), BUILD_TIMEOUT)[0]:
                data = readable[0].recv(65536)
                if not data:
                    return
                peers[readable[0]].sendall(data)


@contextmanager
def package_mirrors(rig: Rig) -> Iterator[None]:
    """Let the rig's hosts reach `MIRRORS`, and nothing else, until the block exits."""
    with ExitStack() as stack:
        for number, (name, port) in enumerate(MIRRORS, FIRST_MIRROR_NUMBER):
            address = rig.subnet[number]
            rig.ip(f"address add {address}/32 dev switch")
            stack.callback(rig.ip, f"address delete {address}/32 dev switch")
            with rig.on_switch():
                forwarder = stack.enter_context(_Forwarder(str(address), (name, port)))
            Thread(target=forwarder.serve_forever, daemon=True).start()  # in this machine's network
            stack.callback(forwarder.shutdown)
            rig.names[name] = address
            stack.callback(rig.names.pop, name)
        yield
