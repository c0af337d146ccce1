"""The agent's read-only HTTP server on TCP: dashboard, API, event stream and metrics.

The dashboard is one static HTML file with a strict Content Security Policy. `openapi.json` describes the JSON
API under ``/v1/`` and the health endpoints.
"""

from __future__ import annotations

import re
import time
from base64 import b64encode
from functools import cache, partial
from hashlib import sha256
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING
from urllib.parse import unquote_to_bytes

import trio

from gossip.agent.diagnosis.explain import explain_member
from gossip.agent.diagnosis.overview import member_row, overview
from gossip.agent.http.auth import AccessControl
from gossip.agent.http.metrics import Metrics
from gossip.agent.http.sse import EventBroadcaster
from gossip.ipc.overview_bodies import as_json_object
from gossip.serving.connection_limits import ConnectionLimits
from gossip.serving.http_message import JSON, Request, Response, as_json, as_long_json, error_response
from gossip.serving.http_server import HttpServer
from gossip.system.wall_clock import WallClock

if TYPE_CHECKING:
    from collections.abc import Sequence

    from gossip.agent.agent import Agent, Section
    from gossip.serving.http_message import Routes
    from gossip.serving.listener import RpcListener

MEMBERS = "/v1/members"
MEMBER = "/v1/members/"
FOLDER = Path(__file__).parent
HTML = "text/html; charset=utf-8"
_INLINE = re.compile(r"<(script|style)>(.*?)</\1>", re.DOTALL)
MAX_CONNECTIONS = 64
"""Maximum number of clients. A new client evicts the one that has been idle longest."""
MAX_CONNECTIONS_PER_SOURCE = 48


class HttpApp:
    """Serves one agent's dashboard, API and metrics. `sections` are those of the host program."""

    def __init__(self, agent: Agent, listener: RpcListener, sections: Sequence[Section]) -> None:
        self.address = listener.address
        self.metrics = Metrics(agent, sections)
        api = Api(agent)

        async def cluster() -> object:
            return api.overview()

        self._live = EventBroadcaster({"cluster": cluster} | {each.name: each.read for each in sections})
        self._observers = (self._live.observe, self.metrics.observe)
        self._driver = agent.driver
        routes: Routes = {
            ("GET", "/"): _show_page,
            ("GET", "/v1/events"): self._live.stream,
            ("GET", "/v1/openapi.json"): _describe,
            ("GET", "/metrics"): self.metrics.show,
            **api.routes,
            **{("GET", f"/v1/{each.name}"): partial(_show, each) for each in sections},
        }
        names = (agent.name, agent.config.http.rpartition(":")[0], *agent.config.http_names)
        self._server = HttpServer(
            listener,
            routes,
            ConnectionLimits(MAX_CONNECTIONS, MAX_CONNECTIONS_PER_SOURCE),
            AccessControl(names, agent.config.http_auth).refuse,
        )

    def wake(self) -> None:
        """Notify open dashboards that something has changed."""
        self._live.wake()

    async def run(self) -> None:
        """Serve until cancelled."""
        self._driver.observers += self._observers
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._live.run)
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

    def overview(self) -> dict[str, object]:
        """Return the current view of the cluster."""
        agent = self._agent
        return as_json_object(overview(agent.driver, agent.cases, agent.agreement.look()))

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
