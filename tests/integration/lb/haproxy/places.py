"""Places of servers, in a word."""

from lb.haproxy.config.parser import ServerAddress, ServerName


def place(name: str, host: str | None, port: int, backend: str = "web") -> ServerAddress:
    """Return where the server `name` is."""
    return ServerAddress(ServerName(backend, name), host, port)
