"""An HTTPS proxy in front of Pebble, which adds the faults and the renewal information that Pebble lacks.

It runs as a script. For each request, it reads its behaviour from gateway.json. It logs each response.
"""

import json
import ssl
import time
from http.client import HTTPSConnection
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path

PEBBLE_PORT = 14000
HANG_SECONDS = 600


class Gateway(BaseHTTPRequestHandler):
    def handle_request(self) -> None:
        behaviour = json.loads(Path("gateway.json").read_text())
        body = self.rfile.read(int(self.headers.get("Content-Length", 0)))
        if self.path == behaviour.get("rate_limited"):
            problem = {"type": "urn:ietf:params:acme:error:rateLimited", "detail": "too many\nnew orders"}
            self.respond(429, {"Retry-After": str(behaviour["retry_after"])}, json.dumps(problem).encode())
            return
        if self.path.startswith("/renewal-info/"):
            window = {"suggestedWindow": behaviour["renewal_window"]}
            self.respond(200, {"Content-Type": "application/json"}, json.dumps(window).encode())
            return
        status, headers, content = self.forward(body)
        if self.path == "/dir" and "renewal_window" in behaviour:
            url = f"https://{self.headers['Host']}/renewal-info"
            content = json.dumps(json.loads(content) | {"renewalInfo": url}).encode()
        if status < 400 and self.path.startswith(behaviour.get("hang_after", "never")):
            self.log_message("hanging")
            time.sleep(HANG_SECONDS)
        self.respond(status, headers, content)

    do_GET = do_HEAD = do_POST = handle_request  # noqa: N815 - the names that http.server calls

    def forward(self, body: bytes) -> tuple[int, dict[str, str], bytes]:
        pebble = HTTPSConnection("127.0.0.1", PEBBLE_PORT, context=ssl._create_unverified_context())
        pebble.request(self.command, self.path, body or None, dict(self.headers))
        response = pebble.getresponse()
        names = ("Content-Type", "Link", "Location", "Replay-Nonce")
        headers = {name: response.getheader(name) for name in names if response.getheader(name)}
        return response.status, headers, response.read()

    def respond(self, status: int, headers: dict[str, str], content: bytes) -> None:
        self.send_response(status)
        for name, value in (headers | {"Content-Length": str(len(content))}).items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(content)


if __name__ == "__main__":
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain("tls.pem")
    server = ThreadingHTTPServer(("", 443), Gateway)
    server.socket = context.wrap_socket(server.socket, server_side=True, do_handshake_on_connect=False)
    server.serve_forever()
