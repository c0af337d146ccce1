"""``serve`` records the ID of each request that it receives. ``send`` reports the requests that have failed.

The client sends GETs and POSTs until its standard input is closed, and then prints its report as JSON.
"""

import json
import select
import sys
import time
from concurrent.futures import ThreadPoolExecutor
from http.client import HTTPConnection, HTTPException
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from uuid import uuid4

INTERVAL = 0.05
MAX_REQUESTS = 6000


class Handler(BaseHTTPRequestHandler):
    def respond(self):
        with open("/ledger/received", "a") as ledger:  # noqa: PTH123 - one line, appended at once
            ledger.write(f"{self.command}{self.path}\n")
        self.rfile.read(int(self.headers.get("Content-Length", 0)))
        time.sleep(0.02)
        self.send_response(200)
        self.send_header("Content-Length", "0")
        self.end_headers()

    do_GET = do_POST = respond  # noqa: N815 - the base class chooses the names

    def log_message(self, *_):
        pass


class Server(ThreadingHTTPServer):
    request_queue_size = 1024


def exchange(method):
    path, began = f"/{uuid4()}", time.monotonic()
    connection = HTTPConnection("127.0.0.1", 80, timeout=120)
    try:
        connection.request(method, path, b"order" if method == "POST" else None)
        outcome = connection.getresponse().status
    except (OSError, HTTPException) as error:
        outcome = repr(error)
    finally:
        connection.close()
    return f"{method}{path}", outcome, time.monotonic() - began


def send():
    pending = []
    with ThreadPoolExecutor(1000) as pool:
        while len(pending) < MAX_REQUESTS and not select.select([sys.stdin], [], [], INTERVAL)[0]:
            pending.append(pool.submit(exchange, "POST" if len(pending) % 2 else "GET"))
    results = [each.result() for each in pending]
    failed = {request: outcome for request, outcome, _ in results if outcome != 200}
    slowest = max(seconds for _, _, seconds in results)
    json.dump({"sent": len(results), "failed": failed, "slowest": round(slowest, 1)}, sys.stdout)


if __name__ == "__main__":
    if sys.argv[1] == "serve":
        Server(("", 8000), Handler).serve_forever()
    else:
        send()
