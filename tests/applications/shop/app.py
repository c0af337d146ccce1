"""A web application with the fault that the variable FAULT names, and the commands `migrate` and `worker`.

It exits at once on SIGTERM, so a stop without a drain loses the requests in flight.
With the FAULT "graceful", it first finishes its requests for /slow.
"""

import json
import os
import signal
import socket
import sys
import time
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

FAULT = os.environ.get("FAULT", "")
WARM_AT = time.monotonic() + (25 if FAULT == "warm-up" else 0)
POST_TIME = 0.3
REPORT_TIME = 7
SLOW_TIME = 20
DATABASE_OUTAGE = Path("/dev/shm/database-outage")
open_slow_requests = set()


def status_of(method: str, path: str) -> int:
    if FAULT == "failing-check" or time.monotonic() < WARM_AT:
        return 503
    if FAULT == "status-500" or DATABASE_OUTAGE.exists():
        return 500
    if FAULT == "failing-posts" and method == "POST":
        return 500
    return 500 if FAULT == "errors" and path != "/healthz" else 200


class Server(ThreadingHTTPServer):
    request_queue_size = 128

    def handle_error(self, *_: object) -> None:
        """Ignore the connections that health checks reset."""


class Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"

    def do_GET(self) -> None:
        if self.path == "/slow":
            open_slow_requests.add(self)
            time.sleep(SLOW_TIME)
        body = json.dumps({"host": socket.gethostname()}).encode()
        self.send_response_only(status_of(self.command, self.path))
        self.send_header("Content-Length", str(len(body)))
        self.send_header("X-Client", self.headers.get("X-Forwarded-For", ""))
        self.end_headers()
        try:
            self.wfile.write(body)
        finally:
            open_slow_requests.discard(self)

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        time.sleep(REPORT_TIME if self.path == "/report.json" else POST_TIME)
        self.do_GET()


def stop(*_: object) -> None:
    while FAULT == "graceful" and open_slow_requests:
        time.sleep(0.1)
    os._exit(0)


def main(command: str = "serve") -> None:
    signal.signal(signal.SIGTERM, stop)
    os.write(1, f"shop: {command}\n".encode())
    if command == "serve" and FAULT == "crash":
        sys.exit("shop: cannot reach the database")
    if command == "worker" or FAULT == "never-listens":
        signal.pause()
    if command == "serve":
        Server(("127.0.0.1" if FAULT == "loopback" else "", 8000), Handler).serve_forever()


if __name__ == "__main__":
    main(*sys.argv[1:])
