"""The JSON API under ``/v1/`` and the health endpoints. `openapi.json` describes them."""

from __future__ import annotations

import time
from http import HTTPStatus
from typing import TYPE_CHECKING
from urllib.parse import unquote_to_bytes

from gossip.agent.diagnosis.explain import explain_member
from gossip.agent.diagnosis.overview import member_row, overview
from gossip.ipc.overview_bodies import as_json_object
from gossip.serving.http_message import Request, Response, as_json, error_response
from gossip.system.wall_clock import WallClock

if TYPE_CHECKING:
    from gossip.agent.agent import Agent
    from gossip.serving.http_message import Routes

MEMBERS = "/v1/members"
MEMBER = "/v1/members/"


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
