"""A proxy for Docker's socket that a test can disconnect, to simulate a daemon that is unavailable."""

import socket
import threading
from contextlib import suppress
from pathlib import Path

ENGINE = "/var/run/docker.sock"


class Relay:
    """Forwards connections from the socket `path` to the socket `engine`, unless it is disconnected."""

    def __init__(self, path: Path, engine: str = ENGINE) -> None:
        self._path = path
        self._engine = engine
        self._open: list[socket.socket] = []
        self.mend()

    def mend(self) -> None:
        """Start listening on the socket."""
        self._listener = socket.socket(socket.AF_UNIX)
        self._listener.bind(str(self._path))
        self._listener.listen()
        threading.Thread(target=self._accept, args=(self._listener,), daemon=True).start()

    def cut(self) -> None:
        """Close all connections and remove the socket."""
        self._path.unlink()
        for each in (self._listener, *self._open):
            with suppress(OSError):  # the connection has already closed
                each.shutdown(socket.SHUT_RDWR)
            each.close()
        self._open.clear()

    def _accept(self, listener: socket.socket) -> None:
        with suppress(OSError):
            while True:
                client, _ = listener.accept()
                engine = socket.socket(socket.AF_UNIX)
                try:
                    engine.connect(self._engine)
                except OSError:  # the daemon is restarting
                    engine.close()
                    client.close()
                    continue
                self._open += (client, engine)
                for ends in ((client, engine), (engine, client)):
                    threading.Thread(target=_pass_on, args=ends, daemon=True).start()


def _pass_on(source: socket.socket, target: socket.socket) -> None:
    with suppress(OSError):
        while data := source.recv(65536):
            target.sendall(data)
        target.shutdown(socket.SHUT_WR)
