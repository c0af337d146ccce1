"""The lines of a generated backend for its health check, sticky sessions and maintenance. No I/O."""

from collections.abc import Iterator

from lb.haproxy.config.pages import page_arguments
from lb.haproxy.config.parser import COOKIE_KEY
from lb.haproxy.config.proxy import CheckRequest
from lb.haproxy.render.backend_settings import BackendSettings

HTTPS_HEADER = ("X-Forwarded-Proto", "https")
DEFAULT_MAINTENANCE_PAGE = page_arguments(
    "<!DOCTYPE html>\n<title>Down for maintenance</title>\n<h1>Down for maintenance</h1>\n"
    "<p>Please try again later.</p>\n",
    "built-in",
)


def check_request(settings: BackendSettings) -> CheckRequest:
    """Return the request of the HTTP health check. `settings` come from `RenderConfig.settings_of`."""
    method, _, path = (settings.health_check or "").partition(" ")
    headers = [("Host", settings.health_check_host)] if settings.health_check_host else []
    if settings.health_check_https:
        headers.append(HTTPS_HEADER)
    return CheckRequest(method, path, tuple(headers))


def check_rules(settings: BackendSettings) -> Iterator[str]:
    """Yield the lines that make the health check look like a client's request."""
    request = check_request(settings)
    if request.headers:
        version = "" if request.host is None else " ver HTTP/1.1"
        yield f"http-check send{version}{''.join(f' hdr {name} {value}' for name, value in request.headers)}"


def cookie_rules(cookie: str, own_cookie: str) -> Iterator[str]:
    """Yield the lines for sticky sessions. The backend sets `own_cookie`, and also accepts `cookie`.

    The cookies are dynamic, because HAProxy 2.6 cannot add a server with a fixed cookie at run time.
    """
    yield "# sticky_cookie: keep each client on one server."
    if own_cookie != cookie:
        yield (
            f"http-request add-header Cookie {own_cookie}=%[req.cook({cookie})] "
            f"if {{ req.cook({cookie}) -m found }} !{{ req.cook({own_cookie}) -m found }}"
        )
    yield f"cookie {own_cookie} insert indirect nocache httponly dynamic"
    yield f"dynamic-cookie-key {COOKIE_KEY}"


def named_server_rule(cookie: str) -> str:
    """Return the rule for a cookie whose value is a server's name, as earlier releases set it."""
    return f"use-server %[req.cook({cookie})] if {{ req.cook({cookie}) -m found }}"
