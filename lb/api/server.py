"""The control socket: HTTP on a Unix socket next to haproxy.cfg, accessible only to this user."""

import logging
from pathlib import Path

from gossip.errors import ConfigError, StartError
from gossip.serving.http_message import Routes
from gossip.serving.listener import open_unix_listener

log = logging.getLogger("lb")


async def serve(path: Path, routes: Routes) -> None:
    """Serve `routes` on the Unix socket `path` until cancelled.

    If the socket cannot be opened, log a warning and return. The load balancer keeps running without it.
    """
    try:
        listener = await open_unix_listener(path, "commands", "--config-path")
    except (ConfigError, StartError) as error:
        log.warning("commands are not answered", extra={"reason": str(error)})
        return
    from gossip.serving.http_server import HttpServer  # imported late, to keep startup fast

    await HttpServer(listener, routes).run()
