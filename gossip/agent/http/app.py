"""The agent's read-only HTTP server on TCP: dashboard, API, event stream and metrics."""

from __future__ import annotations

from functools import partial
from typing import TYPE_CHECKING

import trio

from gossip.agent.http.api import Api
from gossip.agent.http.auth import AccessControl
from gossip.agent.http.dashboard import FOLDER, show_page
from gossip.agent.http.metrics import Metrics
from gossip.agent.http.sse import EventBroadcaster
from gossip.serving.connection_limits import ConnectionLimits
from gossip.serving.http_message import JSON, Response, as_long_json
from gossip.serving.http_server import HttpServer

if TYPE_CHECKING:
    from collections.abc import Sequence

    from gossip.agent.agent import Agent, Section
    from gossip.serving.http_message import Request, Routes
    from gossip.serving.listener import RpcListener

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
            ("GET", "/"): show_page,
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
