"""Responds to /SECONDS after that time, and names its container. It fails without the preloaded library."""

import socket
import time
from pathlib import Path

assert "libjemalloc" in Path("/proc/self/maps").read_text()


def application(environ, start_response):
    environ["wsgi.input"].read()
    time.sleep(float(environ["PATH_INFO"][1:] or 0))
    start_response("200 OK", [("X-Server", socket.gethostname()), ("Content-Length", "0")])
    return []
