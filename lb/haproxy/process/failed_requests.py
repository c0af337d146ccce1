"""Picks the requests that HAProxy itself has failed from its output, and says why.

With `LOG_LINES`, HAProxy prints a line for every unusual request. That includes an application's own errors,
successful retries and clients that gave up, which are dropped here.
"""

import logging

from gossip.serving.log.rate_limit import LineBudget

log = logging.getLogger("haproxy")

_PREFIX = "lb:failed"
HOST_SAMPLE, HOST_CAPTURE = "capture.req.hdr(0)", "capture request header Host len 253"
LOG_LINES = (
    "option log-separate-errors",
    # Without %B, HAProxy would log before the response has ended. Clients choose only the last three words.
    f'log-format "{_PREFIX} %B %ts %ST %b %s %HM %[{HOST_SAMPLE},field(1,:),url_enc] %HPO"',
    f'error-log-format "{_PREFIX} client"',  # failed handshakes and invalid requests
)
_NO_SERVER, _WAIT_SERVER = "<NOSRV>", "lb:wait"
_UPLOAD_METHODS = ("POST", "PUT", "PATCH")
_SLOW_SERVER_OR_UPLOAD = "timeout_server expired: the server is slow, or the client has stalled its upload"
"""HAProxy 2.6 reports both in the same way."""
_REASONS = {
    ("SC", _NO_SERVER): "the backend has no healthy server",
    ("PH", _WAIT_SERVER, "502"): "the server sent no valid response after the request had waited",
    ("PH", _WAIT_SERVER, "503"): "no server became available within wait_for_server",
    ("PH", _WAIT_SERVER, "504"): "the server did not respond within timeout_server",
    ("SC",): "the server refused the connection, or is unreachable",
    ("sC",): "the server did not accept the connection within timeout_connect",
    ("sQ",): "the request timed out in the queue, because all servers were busy",
    ("SH",): "the server closed the connection without a response",
    ("sH",): "the server did not respond within timeout_server",
    ("PH",): "the server's response is invalid, too large or denied by a rule",
    ("SD",): "the server closed the connection during the transfer",
    ("sD",): "the server stalled for timeout_server during the transfer",
    ("DH",): "the server was marked DOWN during the request",
    ("LR", _NO_SERVER, "503"): "maintenance, the limit of waiting requests, or a rule of yours",
}
"""By HAProxy's termination state, which the server and the status may follow."""


class FailedRequests:
    """Logs each failure, within a budget for each backend and reason."""

    def __init__(self) -> None:
        self._budget = LineBudget()

    def handle(self, line: str) -> bool:
        """Process any line of HAProxy's output. Return whether it has a format of `LOG_LINES`."""
        match line.split():
            case [first, _, state, status, backend, server, method, host, *path] if first == _PREFIX:
                reason = _reason(state, server, status, method)
                if reason and self._budget.admit(reason, backend):
                    request = {"status": status, "method": method, "host": host, "path": " ".join(path)}
                    target = {"backend": backend, "server": server.replace(_NO_SERVER, "-")}
                    log.warning("request failed", extra={**request, **target, "reason": reason})
        return line.startswith(_PREFIX)

    def end_period(self) -> None:
        """Report how many lines were left out, and renew the budget. Call this once per `PERIOD`."""
        budget, self._budget = self._budget, LineBudget()
        for reason, backend, lost in budget.end_period(now=0):
            log.warning(
                "more requests failed", extra={"left_out": lost, "backend": backend, "reason": reason}
            )


def _reason(state: str, server: str, status: str, method: str) -> str | None:
    is_websocket = status == "101"
    has_ended_normally = state.startswith("-")  # any error is the application's own
    has_client_given_up = state.startswith(("C", "c"))
    if is_websocket or has_ended_normally or has_client_given_up:
        return None
    if state == "sH" and method in _UPLOAD_METHODS:
        return _SLOW_SERVER_OR_UPLOAD
    keys = (state, server, status), (state, server), (state,)
    other = f"HAProxy ended the request in the termination state {state}" if status[0] == "5" else None
    return next((_REASONS[key] for key in keys if key in _REASONS), other)
