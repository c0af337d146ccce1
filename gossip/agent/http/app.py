"""The agent's read-only HTTP server on TCP: dashboard, API, event stream and metrics.

The dashboard is one static HTML file with a strict Content Security Policy. `openapi.json` describes the JSON
API under ``/v1/`` and the health endpoints.

`AccessControl` requires the password, or else a private address. It also protects against cross-site
requests.

A malicious web page can make a browser send requests to any address that the browser can reach, including
this agent. With DNS rebinding, such a request has an unknown Host header. Otherwise it has a foreign origin.
Both kinds are rejected.
"""

import hmac
import re
import socket
import time
from base64 import b64encode
from collections.abc import AsyncGenerator, Awaitable, Callable, Iterable, Mapping, Sequence
from functools import cache, partial
from hashlib import sha256
from http import HTTPStatus
from pathlib import Path
from time import process_time
from urllib.parse import unquote_to_bytes

import trio
from msgspec.structs import replace

from gossip.agent.access import Access, route_access
from gossip.agent.agent import Agent, Section
from gossip.agent.diagnosis.explain import explain_member
from gossip.agent.diagnosis.overview import member_row, overview
from gossip.agent.http.metrics import Metrics, count_departed
from gossip.ipc.overview_bodies import as_json_object
from gossip.serf.effects import Effect, MemberEvent
from gossip.serving.connection_limits import ConnectionLimits
from gossip.serving.http_message import (
    JSON,
    Request,
    Response,
    Routes,
    as_json,
    as_long_json,
    encode_json,
    error_response,
)
from gossip.serving.http_server import HttpServer
from gossip.serving.listener import RpcListener
from gossip.serving.log.exceptions import BugReporter
from gossip.system.addresses import is_ip_address
from gossip.system.wall_clock import WallClock
from gossip.text.host_port import split_host_port

EVENTS = "text/event-stream"
MAX_READERS = 32
"""Maximum number of open event streams. Further requests are rejected."""
MIN_INTERVAL = 0.1
"""Minimum seconds between two snapshots."""
IDLE_INTERVAL = 2.0
"""Seconds between snapshots when no event occurs. Round-trip times and session counts change constantly."""
CPU_SHARE = 0.02
"""Fraction of one CPU that snapshots may use. An expensive snapshot is followed by a longer delay."""
KEEPALIVE_INTERVAL = 15.0
"""Idle seconds after which a keepalive comment is sent, so that neither side drops the connection."""
MEMBERS = "/v1/members"
MEMBER = "/v1/members/"
FOLDER = Path(__file__).parent
HTML = "text/html; charset=utf-8"
_INLINE = re.compile(r"<(script|style)>(.*?)</\1>", re.DOTALL)
MAX_CONNECTIONS = 64
"""Maximum number of clients. A new client evicts the one that has been idle longest."""
MAX_CONNECTIONS_PER_SOURCE = 48

PAGE = "/"
"""The only path that other sites may link to."""
PUBLIC_CLIENT = (
    "an agent without a password serves only private addresses: set GOSSIP_HTTP_AUTH=USER:PASSWORD"
)


class HttpApp:
    """Serves one agent's dashboard, API and metrics. `sections` are those of the host program."""

    def __init__(self, agent: Agent, listener: RpcListener, sections: Sequence[Section]) -> None:
        self.address = listener.address
        self.metrics = Metrics(agent, sections)
        api = Api(agent)

        async def cluster() -> object:
            return api.overview()

        readers = {each.name: each.read for each in sections}
        self._live = EventBroadcaster({"cluster": cluster} | readers)
        self._brief = EventBroadcaster({"cluster": api.brief_overview} | readers)  # for the dashboard
        self._observers = (self._live.observe, self._brief.observe, self.metrics.observe)
        self._driver = agent.driver
        routes: Routes = {
            ("GET", "/"): _show_page,
            ("GET", "/v1/events"): self._live.stream,
            ("GET", "/v1/events/brief"): self._brief.stream,
            ("GET", "/v1/openapi.json"): _describe,
            ("GET", "/metrics"): self.metrics.show,
            **api.routes,
            **{("GET", f"/v1/{each.name}"): partial(_show, each) for each in sections},
        }
        names = (agent.name, agent.config.http.rpartition(":")[0], *agent.config.http_names)
        self._server = HttpServer(
            listener,
            {route: handler for route, handler in routes.items() if route_access(*route) <= Access.READ},
            ConnectionLimits(MAX_CONNECTIONS, MAX_CONNECTIONS_PER_SOURCE),
            AccessControl(names, agent.config.http_auth).refuse,
        )

    def wake(self) -> None:
        """Notify open dashboards that something has changed."""
        self._live.wake()
        self._brief.wake()

    async def run(self) -> None:
        """Serve until cancelled."""
        self._driver.observers += self._observers
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._live.run)
            nursery.start_soon(self._brief.run)
            nursery.start_soon(self._server.run)


async def _show(section: Section, _request: Request) -> Response:
    return await as_long_json(await section.read())


async def _describe(_request: Request) -> Response:
    return Response((FOLDER / "openapi.json").read_bytes(), content_type=JSON)


async def _show_page(_request: Request) -> Response:
    """Respond with the dashboard."""
    return _page()


@cache
def _page() -> Response:
    """Build the response. Its policy allows only the page's own script and style, identified by hash."""
    text = (FOLDER / "dashboard.html").read_text("utf-8")
    hashes = {kind: _hash(content) for kind, content in _INLINE.findall(text)}
    policy = (
        f"default-src 'none'; script-src {hashes['script']}; style-src {hashes['style']}; "
        "connect-src 'self'; img-src data:; base-uri 'none'; form-action 'none'; frame-ancestors 'none'; "
        "require-trusted-types-for 'script'; trusted-types 'none'"
    )
    return Response(text.encode(), content_type=HTML, headers=(("Content-Security-Policy", policy),))


def _hash(content: str) -> str:
    return f"'sha256-{b64encode(sha256(content.encode()).digest()).decode()}'"


class Api:
    """The request handlers that report one agent's view of the cluster."""

    def __init__(self, agent: Agent) -> None:
        self._agent = agent

    @property
    def routes(self) -> Routes:
        """The handlers by method and path."""
        return {
            ("GET", MEMBERS): self._members,
            ("GET", MEMBER): self._member,
            ("GET", "/healthz"): self._health,
            ("GET", "/readyz"): self._readiness,
        }

    async def brief_overview(self) -> dict[str, object]:
        """Return the dashboard's view of the cluster, which only counts most departed members."""
        driver = self._agent.driver
        return self.overview(is_brief=True) | {"departed": count_departed(driver.node, driver.now())}

    def overview(self, *, is_brief: bool = False) -> dict[str, object]:
        """Return the current view of the cluster."""
        agent = self._agent
        return as_json_object(overview(agent.driver, agent.cases, agent.agreement.look(), is_brief=is_brief))

    async def _members(self, _request: Request) -> Response:
        return as_json(self.overview())

    async def _member(self, request: Request) -> Response:
        """Return one member, with the same details as `gossip explain`."""
        driver, cases = self._agent.driver, self._agent.cases
        name = unquote_to_bytes(request.path.removeprefix(MEMBER)).decode("utf-8", "surrogateescape")
        case, member = cases.case(name), driver.node.member(name)
        if case is None and member is None:
            return error_response(HTTPStatus.NOT_FOUND, f"no member is called {name!r}")
        explanation = as_json_object(explain_member(name, driver, case))
        suspicion = driver.node.swim.view.suspicions.get(name)
        row = None if member is None else member_row(member, suspicion, WallClock(driver.now(), time.time()))
        return as_json({"member": None if row is None else as_json_object(row), "case": explanation})

    async def _health(self, _request: Request) -> Response:
        return as_json({"status": "alive"})  # responding at all shows that the agent is alive

    async def _readiness(self, _request: Request) -> Response:
        """Report whether the agent has started and is not leaving. It need not have reached a seed."""
        if self._agent.is_leaving:
            return error_response(HTTPStatus.SERVICE_UNAVAILABLE, "the agent is leaving")
        if not self._agent.ready.is_set():
            return error_response(HTTPStatus.SERVICE_UNAVAILABLE, "the agent is starting")
        return as_json({"status": "ready"})


class EventBroadcaster:
    """Streams the `sections`, by name, as server-sent events. A section is sent again whenever it changes.

    All readers share one snapshot, which is refreshed only while there is a reader. A slow reader skips
    intermediate states but always gets the latest one, so no queue builds up.
    """

    def __init__(self, sections: Mapping[str, Callable[[], Awaitable[object]]]) -> None:
        self._sections = sections
        self._bugs = BugReporter()
        self._readers = 0
        self._has_readers = trio.Event()
        self._wake = trio.Event()
        self._changed = trio.Event()  # set and replaced on each change
        self._latest: dict[str, bytes] = {}  # the encoded event of each section

    def observe(self, effects: Sequence[Effect], _now: float) -> None:
        """Process a batch of the node's effects. A member event triggers a new snapshot."""
        if self._readers and any(isinstance(effect, MemberEvent) for effect in effects):
            self._wake.set()

    def wake(self) -> None:
        """Request a new snapshot."""
        self._wake.set()

    async def run(self) -> None:
        """Make snapshots while there are readers, until cancelled."""
        while True:
            await self._has_readers.wait()
            used = process_time()  # a large snapshot is computed in worker threads
            self._wake = trio.Event()
            await self._take_snapshot()
            await trio.sleep(max(MIN_INTERVAL, (process_time() - used) / CPU_SHARE))
            with trio.move_on_after(IDLE_INTERVAL):
                await self._wake.wait()

    async def stream(self, _request: Request) -> Response:
        """Respond with an event stream that lasts until the client disconnects."""
        if self._readers >= MAX_READERS:
            return error_response(HTTPStatus.SERVICE_UNAVAILABLE, f"{MAX_READERS} pages are open already")
        unbuffered = (("X-Accel-Buffering", "no"),)  # tells proxies not to buffer
        first = b"retry: 1000\n\n"
        return Response(first, content_type=EVENTS, headers=unbuffered, more=self._events())

    async def _events(self) -> AsyncGenerator[bytes, None]:
        seen: dict[str, bytes] = {}
        self._readers += 1
        self._has_readers.set()
        self._wake.set()
        try:
            while True:
                changed = self._changed
                fresh = [event for name, event in self._latest.items() if seen.get(name) is not event]
                seen = dict(self._latest)
                if fresh:
                    yield b"".join(fresh)
                with trio.move_on_after(KEEPALIVE_INTERVAL) as keepalive:
                    await changed.wait()
                if keepalive.cancelled_caught:
                    yield b":\n\n"
        finally:
            self._readers -= 1
            if not self._readers:
                self._has_readers = trio.Event()
                self._latest = {}

    async def _take_snapshot(self) -> None:
        has_changed = False
        for name, read in tuple(self._sections.items()):  # sections may be added during the loop
            try:
                data = await encode_json(await read(), (",", ":"))
            except Exception as error:
                self._bugs.report(f"section {name}", error, "the page shows its last state")
                continue
            event = b"event: %s\ndata: %s\n\n" % (name.encode(), data)
            if self._latest.get(name) != event:
                self._latest[name] = event
                has_changed = True
        if has_changed:
            self._changed.set()
            self._changed = trio.Event()


class AccessControl:
    """Accepts only requests whose Host is an IP address, ``localhost`` or one of this agent's names."""

    def __init__(self, names: Iterable[str], auth: str = "") -> None:
        """Accept `names` and the machine's host name. If `auth` (``USER:PASSWORD``) is set, require it."""
        self._credentials = b"Basic " + b64encode(auth.encode("utf-8", "surrogateescape")) if auth else b""
        self._names = frozenset(name.lower().rstrip(".") for name in (*names, socket.gethostname()) if name)

    def refuse(self, request: Request) -> Response | None:
        """Return the error response for `request`, or None if the request is allowed."""
        host = request.headers.get("host")
        # browsers always send Host; only old clients omit it
        if host is not None and not self._is_allowed_host(host):
            reason = f"this agent is not called {host!r}: use its address, or name it with --http-name"
            return error_response(HTTPStatus.MISDIRECTED_REQUEST, reason)
        if _is_cross_site(request, host):
            return error_response(HTTPStatus.FORBIDDEN, "cross-origin requests are not allowed")
        if route_access(request.method, request.path) is Access.PROBE:
            return None
        if not self._credentials:
            return error_response(HTTPStatus.FORBIDDEN, PUBLIC_CLIENT) if request.is_public else None
        if not self._has_password(request):
            challenge = (("WWW-Authenticate", 'Basic realm="gossip", charset="UTF-8"'),)
            return replace(error_response(HTTPStatus.UNAUTHORIZED, "a password is needed"), headers=challenge)
        return None

    def _has_password(self, request: Request) -> bool:
        given = request.headers.get("authorization", "").encode("latin-1", "replace")
        return hmac.compare_digest(given, self._credentials)

    def _is_allowed_host(self, host: str) -> bool:
        parts = split_host_port(host)
        if parts is None:
            return False
        name = parts[0].lower().rstrip(".")
        return name == "localhost" or name in self._names or is_ip_address(name)


def _is_cross_site(request: Request, host: str | None) -> bool:
    site = request.headers.get("sec-fetch-site", "none")
    if site not in ("none", "same-origin"):
        is_link = (
            request.headers.get("sec-fetch-mode") == "navigate"
            and request.headers.get("sec-fetch-dest") == "document"
        )
        return not (is_link and request.path == PAGE)
    origin = request.headers.get("origin")
    return origin is not None and origin.partition("://")[2] != host
