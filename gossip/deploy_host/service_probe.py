"""Examines a service from its own host: whether it is ready, and which socket it listens on."""

import select
import socket
import time
from collections.abc import Callable, Iterator
from contextlib import ExitStack, suppress
from itertools import chain
from typing import cast

from gossip.deploy.host import CheckScope, Headers, ProbeResult
from gossip.deploy.page import Page, shown_path
from gossip.deploy.skips import NO_SKIPS, Skips
from gossip.deploy.steps import PROBE_INTERVAL
from gossip.deploy_host.http_response import Response, parse_response
from gossip.deploy_host.page_check import PageCheck, check_page
from gossip.deploy_host.redirects import Requests, Responses
from gossip.deploy_host.service_socket import connect, is_local, listeners
from gossip.drain.targets import Endpoint
from gossip.errors import os_reason
from gossip.system.http_check import (
    CONNECT_TIMEOUT,
    FALLBACK_HOST,
    PASSING,
    READ_SIZE,
    RESPONSE_TIMEOUT,
    CheckRequest,
    read_status,
)
from gossip.text.host_port import host_port

HEDGE_INTERVAL = 5.0
"""Seconds without a response after which a request is also sent over a new connection."""
BUSY_STATUSES = (409, 423, 429)
"""The 4xx status codes that reject a concurrent request, and not its Host."""
MAX_RESPONSE_TIME = 300.0
"""The longest wait of one probe, in seconds. It limits the open connections."""


class _Wait:
    """The deadline of a probe that begins now, and the caller's work meanwhile."""

    def __init__(self, seconds: float, meanwhile: Callable[[], None]) -> None:
        self.deadline = time.monotonic() + min(seconds, MAX_RESPONSE_TIME)
        self.meanwhile = meanwhile

    def response_deadline(self) -> float:
        return max(self.deadline, time.monotonic() + RESPONSE_TIMEOUT)


class _NotHttpError(OSError):
    """The service has responded in another protocol."""


def probe(
    endpoint: Endpoint,
    check: str,
    headers: Headers,
    seconds: float = 0.0,
    *,
    scope: CheckScope = CheckScope.REDIRECTS,
    skips: Skips = NO_SKIPS,
    is_own: bool = False,
    while_waiting: Callable[[], None] = lambda: None,
) -> ProbeResult:
    """Return whether the service at `endpoint` is ready.

    Args:
        endpoint: where the load balancers reach the service.
        check: a path, or an ``http://`` URL whose host replaces the Host header. Without a `check`, an
            accepted connection is enough.
        headers: those of the load balancers' health check.
        seconds: how long the response may take. It gets at least `RESPONSE_TIMEOUT`.
        scope: what else to request. All requests go to the address that has accepted the first.
        skips: what to leave out of that.
        is_own: whether `endpoint` has the address that this host advertises.
        while_waiting: called before each further connection, until the response arrives.
    """
    connection = connect(endpoint, is_own=is_own)
    if connection is None:
        is_behind_nat = is_own and not is_local(endpoint[0])
        return ProbeResult(
            f"nothing accepts connections at {host_port(*endpoint)}", is_behind_nat=is_behind_nat
        )
    with connection:
        if not check:
            return ProbeResult()
        request = CheckRequest(endpoint, check, dict(headers))
        page = Page(check, f"GET {request.path} at {host_port(*endpoint)}", request.headers["Host"])
        return _request(connection, request, page, scope, skips, _Wait(seconds, while_waiting))


def _request(
    connection: socket.socket, sent: CheckRequest, page: Page, scope: CheckScope, skips: Skips, wait: _Wait
) -> ProbeResult:
    """Send the check's request over `connection`, judge its status, and fill in `page`."""
    subject = page.subject
    try:
        address = connection.getpeername()[:2]
        sent.send(connection)
        response = _first_response(sent, connection, scope, wait)
    except OSError as error:
        return _failure(subject, error)
    except ValueError:
        return ProbeResult(
            f"{subject} cannot be sent: the load balancer's health check has an invalid header"
        )
    connection.close()  # a server with one worker may wait for that
    client = _Client(address, scope, wait)
    host_warning = ""
    if retry := sent.retry_for(response.status):
        with suppress(OSError):
            sent, response = retry, client.fetch(retry)
            advice = "to test your visitors' Host, write --check http://YOUR-HOST"
            host_warning = f"{subject} passes only with the Host {FALLBACK_HOST}: {advice}{sent.path}"
    if response.status not in PASSING:
        return _rejection(subject, response.status, sent.headers["Host"])
    if scope is CheckScope.FIRST_RESPONSE:
        return ProbeResult(status=response.status)
    page = page._replace(host=sent.headers["Host"])
    result = _load_page(subject, check_page(page, sent, response, scope, skips), client, wait)
    return result._replace(warning="; ".join(filter(None, (result.warning, host_warning))))


class _Client:
    """Sends the further requests of a check to `address`. `latest` is the path that it last waited for."""

    def __init__(self, address: Endpoint, scope: CheckScope, wait: _Wait) -> None:
        self.latest = ""
        self._address = address
        self._scope = scope
        self._wait = wait

    def fetch(self, request: CheckRequest) -> Response:
        """Return the response to `request`, or raise `OSError`."""
        self.latest = request.path
        with socket.create_connection(self._address, CONNECT_TIMEOUT) as connection:
            request.send(connection)
            return _first_response(request, connection, self._scope, self._wait)

    def fetch_all(self, requests: Requests) -> Responses:
        """Return the responses to `requests`. A timeout is raised, because the check may only lack time."""
        responses = self._fetch_together(requests) if len(requests) > 1 else {}
        return [responses.get(request) or self._fetch_or_describe(request) for request in requests]

    def _fetch_together(self, requests: Requests) -> dict[CheckRequest, Response]:
        """Return those responses that do not suggest a limit on concurrent requests."""
        connections, responses = {}, {}
        with ExitStack() as stack:
            with suppress(OSError):
                for request in requests:
                    connection = stack.enter_context(socket.create_connection(self._address, CONNECT_TIMEOUT))
                    request.send(connection)
                    connections[request] = connection
            for request, connection in connections.items():
                self.latest = request.path
                with suppress(ConnectionError, _NotHttpError), connection:  # a single worker awaits the close
                    response = _first_response(request, connection, self._scope, self._wait)
                    if response.status < 500 and response.status not in BUSY_STATUSES:
                        responses[request] = response
        return responses

    def _fetch_or_describe(self, request: CheckRequest) -> Response:
        try:
            return self.fetch(request)
        except TimeoutError:
            raise
        except OSError as error:
            return Response(0, failure=_describe(error))


def _load_page(subject: str, page: PageCheck, client: _Client, wait: _Wait) -> ProbeResult:
    """Send the requests that `page` needs after its first response, and return its result."""
    deadline = wait.response_deadline()
    try:
        requests = next(page)
        while time.monotonic() < deadline:
            requests = page.send(client.fetch_all(requests))
    except StopIteration as finished:
        return cast("ProbeResult", finished.value)
    except OSError as error:
        return _failure(f"{subject} needs {shown_path(client.latest)}, which", error)
    return ProbeResult(f"{subject} has not finished loading", has_timed_out=True)


def _first_response(request: CheckRequest, first: socket.socket, scope: CheckScope, wait: _Wait) -> Response:
    """Repeat `request`, which `first` has sent, until `first` has a response or a later connection passes.

    An application that is loading may accept a connection and never respond to it, so new connections are
    needed. A slow page needs the earlier connections to stay open, and may reject the later ones meanwhile.
    """
    deadline = wait.response_deadline()
    address, connections = first.getpeername()[:2], [first]
    interval, response = HEDGE_INTERVAL, None
    with ExitStack() as later:
        while (remaining := deadline - time.monotonic()) > 0:
            if readable := select.select(connections, [], [], min(remaining, interval))[0]:
                connection = readable[-1]
                connection.settimeout(max(deadline - time.monotonic(), RESPONSE_TIMEOUT))
                if connection is first:
                    return _read_response(first, scope)
                connections.remove(connection)
                with suppress(OSError), connection:
                    response = _read_response(connection, scope)
                    may_reject_host = (
                        request.retry_for(response.status) and response.status not in BUSY_STATUSES
                    )
                    if response.status in PASSING or may_reject_host:
                        return response
                interval = PROBE_INTERVAL  # `first` may never get a response
            elif remaining > interval:
                interval = HEDGE_INTERVAL
                wait.meanwhile()
                with suppress(OSError):  # the application may be too busy with the first request
                    connection = later.enter_context(socket.create_connection(address, CONNECT_TIMEOUT))
                    request.send(connection)
                    connections.append(connection)
    if response is None:
        raise TimeoutError
    return response


def _read_response(connection: socket.socket, scope: CheckScope) -> Response:
    head: list[bytes] = []
    status = read_status(connection, head)
    if status is None:
        raise _NotHttpError
    return parse_response(status, chain(head, _body(connection)), wants_html=scope is CheckScope.ASSETS)


def _body(connection: socket.socket) -> Iterator[bytes]:
    """Yield what arrives within `RESPONSE_TIMEOUT`. A page may be a stream that never ends."""
    deadline = time.monotonic() + RESPONSE_TIMEOUT
    with suppress(OSError):
        while (remaining := deadline - time.monotonic()) > 0:
            connection.settimeout(remaining)
            yield connection.recv(READ_SIZE)


def _failure(subject: str, error: OSError) -> ProbeResult:
    return ProbeResult(f"{subject} {_describe(error)}", has_timed_out=isinstance(error, TimeoutError))


def _describe(error: OSError) -> str:
    if isinstance(error, TimeoutError):
        return "gets no response"
    if isinstance(error, _NotHttpError):
        return "gets a response that is not HTTP"
    return f"fails: {os_reason(error)}"


def _rejection(subject: str, status: int, host: str) -> ProbeResult:
    problem = f"{subject} returns {status}"
    if status == 400:  # how Django rejects a host name
        problem += f" for the Host {host} (--check http://HOST/PATH sends another)"
    return ProbeResult(problem, status=status)


def listening_sockets(endpoint: Endpoint) -> frozenset[str]:
    """Return the inodes of the sockets in this network namespace that accept connections for `endpoint`."""
    host, port = endpoint
    return frozenset(inode for at, inode in listeners(port) if at.is_unspecified or str(at) == host)
