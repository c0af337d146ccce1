"""A shorthand for building a `ServerAddress` in tests."""

from lb.haproxy.config.parser import ServerAddress
from lb.policy.view import ServerName


def server_address(name: str, host: str | None, port: int, backend: str = "web") -> ServerAddress:
    """Return the `ServerAddress` of the server `name`."""
    return ServerAddress(ServerName(backend, name), host, port)
