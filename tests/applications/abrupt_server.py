"""Python's web server as an application that exits at once on its stop signal, with requests in flight.

Usage: ``python abrupt_server.py NAME HOST PORT``. A POST takes as many seconds as its path says.
"""

import os
import sys
import time
from http.server import BaseHTTPRequestHandler
from pathlib import Path
from socketserver import ThreadingTCPServer


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        self.send_response_only(200)
        self.send_header("X-Server", sys.argv[1])
        self.send_header("Content-Length", "0")
        self.end_headers()

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        time.sleep(float(self.path[1:]))
        self.do_GET()


class Server(ThreadingTCPServer):
    allow_reuse_address = True
    request_queue_size = 1024

    def handle_error(self, *_request: object) -> None:
        """Print nothing, because each health check resets its connection."""


if __name__ == "__main__":
    with Server((sys.argv[2], int(sys.argv[3])), Handler) as server:
        Path("application.pid").write_text(str(os.getpid()))
        server.serve_forever()
