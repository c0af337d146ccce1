"""A WSGI application that names its container in each response.

A request for /slow takes two seconds. While the file /run/broken exists, every response is a 503.
"""

import socket
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

SLOW_PATH = "/slow"
SLOW_SECONDS = 2.0
BROKEN = Path("/run/broken")
HEADERS = [("X-Served-By", socket.gethostname()), ("Content-Length", "3")]


def application(environ: dict[str, Any], start_response: Callable[..., object]) -> list[bytes]:
    """Respond to one request."""
    environ["wsgi.input"].read()
    if BROKEN.exists():
        start_response("503 Service Unavailable", HEADERS)
        return [b"no\n"]
    if environ["PATH_INFO"] == SLOW_PATH:
        time.sleep(SLOW_SECONDS)
    start_response("200 OK", HEADERS)
    return [b"ok\n"]
