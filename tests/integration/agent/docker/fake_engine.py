"""A fake of Docker's API on a Unix socket. tests/e2e/containers uses real engines."""

import json
import socket
from contextlib import asynccontextmanager, suppress
from math import inf
from urllib.parse import parse_qs, urlsplit

import trio

OK = b"HTTP/1.1 200 OK\r\n\r\n"
NOT_FOUND = b"HTTP/1.1 404 Not Found\r\n\r\n"
SERVER_ERROR = b'HTTP/1.1 500 Internal Server Error\r\n\r\n{"message": "out of order"}'


class FakeEngine:
    """Serves `containers` and `networks`. A change sends no event until the test calls `emit`."""

    def __init__(self, path):
        self.path = str(path)
        self.product = "Engine"
        self.containers = {}
        self.networks = {}
        self.requests = []
        """The time and the path of each request, without the API version."""
        self.failing = set()
        """The paths that get status 500."""
        self.delays = {}
        """Seconds by path. A delayed response shows the state at the time of the request."""
        self.subscribers = []

    def add(self, name, port, *, health="healthy", service="web", labels=None, mode="bridge"):
        """Add a running container that publishes `port`, and return its inspection. Its ID is `name`."""
        self.containers[name] = {
            "Id": name,
            "Name": f"/site-{name}",
            "State": {"Running": True, "StartedAt": "2025-01-01T00:00:00Z"},
            "Config": {"Labels": ({"gossip.service": service} if service else {}) | (labels or {})},
            "HostConfig": {"NetworkMode": mode},
            "NetworkSettings": {},
        }
        if port:
            self.publish(name, ("0.0.0.0", port))
        if health:
            self.set_health(name, health)
        return self.containers[name]

    def publish(self, name, *addresses):
        bindings = [{"HostIp": host, "HostPort": str(port)} for host, port in addresses]
        self.containers[name]["NetworkSettings"]["Ports"] = {"80/tcp": bindings}

    def set_health(self, name, status):
        health = {"Status": status, "FailingStreak": int(status == "unhealthy")}
        self.containers[name]["State"]["Health"] = health

    def emit(self, name, action, **attributes):
        attributes |= self.containers[name]["Config"]["Labels"]
        event = {"Type": "container", "Action": action, "Actor": {"ID": name, "Attributes": attributes}}
        for subscriber in self.subscribers:
            subscriber.send_nowait(json.dumps(event).encode() + b"\n")

    def close_event_streams(self):
        for subscriber in self.subscribers:
            subscriber.close()

    def times(self, path):
        """Return when `path` was requested."""
        return [at for at, requested in self.requests if requested == path]

    async def serve(self, stream):
        with suppress(trio.BrokenResourceError):
            async with stream:
                if request := await stream.receive_some():
                    await self._respond(stream, urlsplit(request.split()[1].decode()))

    async def _respond(self, stream, url):
        path = url.path.removeprefix("/v1.41")
        self.requests.append((trio.current_time(), path))
        if path in self.failing:
            await stream.send_all(SERVER_ERROR)
        elif path == "/events":
            await self._send_events(stream)
        else:
            body = self._body(path, parse_qs(url.query))
            response = NOT_FOUND if body is None else OK + json.dumps(body).encode()
            await trio.sleep(self.delays.get(path, 0))
            await stream.send_all(response)

    async def _send_events(self, stream):
        subscriber, lines = trio.open_memory_channel(inf)
        self.subscribers.append(subscriber)
        try:
            await stream.send_all(OK)
            async for line in lines:
                await stream.send_all(line)
        finally:
            self.subscribers.remove(subscriber)

    def _body(self, path, query):
        match path.split("/")[1:]:
            case ["version"]:
                return {"ApiVersion": "1.41", "Components": [{"Name": self.product}]}
            case ["containers", "json"]:
                return list(self._rows(json.loads(query["filters"][0])))
            case ["containers", name, "json"]:
                return self.containers.get(name)
            case ["networks", name]:
                return self.networks.get(name)
        return None

    def _rows(self, filters):
        for name, container in self.containers.items():
            state = container["State"]
            status = "paused" if state.get("Paused") else "running" if state["Running"] else "exited"
            if status in filters["status"] and container["Config"]["Labels"].keys() >= {*filters["label"]}:
                health = f" ({state['Health']['Status']})" if "Health" in state else ""
                yield {"Id": name, "State": status, "Status": f"Up 2 hours{health}"}


@asynccontextmanager
async def serving(handler, address):
    """Pass each connection to `handler`. `address` is the path of a Unix socket, or a host and a port."""
    with socket.socket(socket.AF_UNIX if isinstance(address, str) else socket.AF_INET) as sock:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        sock.bind(address)  # Trio binds a path in a thread, and virtual time does not wait for threads
        sock.listen()
        listener = trio.SocketListener(trio.socket.from_stdlib_socket(sock))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(trio.serve_listeners, handler, [listener])
            yield
            nursery.cancel_scope.cancel()
