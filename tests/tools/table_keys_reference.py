"""The descriptions of the keys in the tables below ``[lb]``, for `tests.tools.settings_reference`.

The keys, their defaults and their variables come from the declarations. These keys have no flags, so the
programs never print a description. The generator fails if a key has none here.
"""

from typing import NamedTuple


class About(NamedTuple):
    """What a key means. `default` replaces a declared default that does not explain itself."""

    meaning: str
    default: str = ""


_IN_LB = "as in `[lb]`"
_IN_HAPROXY = "as in `[lb.haproxy]`"

HAPROXY = {
    "frontends": About("[The frontends](#keys-of-lbhaproxyfrontends).", "one, on `listen`"),
    "user": About("User that runs HAProxy's workers.", "`haproxy`, if it exists and root starts HAProxy"),
    "group": About("Group that runs HAProxy's workers.", "like `user`"),
    "log": About(
        "Arguments of HAProxy's `log` line. For an access log, remove the word `notice`. "
        '`""` turns logging off.'
    ),
    "global_lines": About(
        "Lines to append to `global`. They override the [built-in values](haproxy.md#built-in-values)."
    ),
    "defaults_lines": About("Lines to append to `defaults`. They do not apply to TCP services."),
    "balance": About("Load balancing algorithm: `roundrobin`, `leastconn`, `first` or `random`."),
    "sticky_cookie": About("Name of the cookie for [sticky sessions](haproxy.md#sticky-sessions)."),
    "retry_non_idempotent": About("Also retry requests such as POSTs after a server has received them."),
    "hard_stop_after": About("How long an old worker may keep finishing requests after a reload."),
    "close_spread_time": About(
        "HAProxy's `close-spread-time`. [Leave it unset.](haproxy.md#custom-templates)", "none"
    ),
    "timeout_connect": About("How long each of the four attempts to connect to a server may take."),
    "timeout_client": About("How long a client may be inactive."),
    "timeout_server": About(
        "How long a server may be inactive, before its response or between two server-sent events."
    ),
    "timeout_tunnel": About("How long a WebSocket, or a connection to a TCP service, may be idle."),
    "timeout_check": About("How long HAProxy waits for the response to a health check."),
    "timeout_http_request": About("How long a client may take to send its request headers."),
    "timeout_http_keep_alive": About("How long a client connection stays open between requests."),
}
FRONTEND = {
    "name": About("The frontend's name."),
    "binds": About("[Addresses](haproxy.md#listen-addresses) to listen on."),
    "backend": About("Backend that gets the requests. Leave it out if you use routes."),
}
HTTPS = {
    "certificates": About("Absolute path of a directory with your own certificates and keys."),
    "listen": About(
        "Addresses on which HAProxy accepts HTTPS. With `acme_email`, the HAProxy image listens on `:8443` "
        "and redirects to port 443."
    ),
    "redirect": About("Redirect HTTP to HTTPS for hosts that have a certificate."),
    "redirect_port": About(
        "Port in that redirect. Set it if a container's port is published under another number.",
        "the first port in `listen`",
    ),
    "acme_account": About(
        "Key file of the ACME account whose HTTP-01 challenges HAProxy answers.",
        "the oldest account next to `certificates`, with staging accounts last",
    ),
    "acme_thumbprint": About("Thumbprint of that account, instead of `acme_account`."),
    "hsts_max_age": About(
        "Send `Strict-Transport-Security` with this lifetime, such as `365d`. `0s` withdraws the policy."
    ),
    "hsts_include_subdomains": About("Extend that policy to all subdomains."),
    "retired_hosts": About("Host names whose certificate is no longer served once its file is gone."),
}
BACKEND = {
    "health_check": About(
        'Path, or method and path. Status 2xx or 3xx passes. `""` checks only that the port is open.', _IN_LB
    ),
    "health_check_host": About(
        '`Host` header of the health check. `""` sends none.',
        "the backend's first routed host without a wildcard, preferring routes without a path",
    ),
    "health_check_https": About(
        "Send `X-Forwarded-Proto: https` in the health check. Set it if another proxy terminates TLS.",
        "yes, if the backend is served over HTTPS",
    ),
    "health_check_interval": About("Time between two health checks.", _IN_LB),
    "tcp_listen": About(
        "Makes the backend a [TCP service](../howto/haproxy.md#serve-a-tcp-service) on these addresses."
    ),
    "maintenance": About("Answer every request with status 503 and the maintenance page."),
    "maintenance_page": About("Absolute path of that page.", "`error_page_503`, or a built-in page"),
    "balance": About("Load balancing algorithm.", _IN_HAPROXY),
    "sticky_cookie": About('Cookie for sticky sessions. `""` turns them off.', _IN_HAPROXY),
    "timeout_connect": About("Timeout for each connection attempt.", _IN_HAPROXY),
    "timeout_server": About("Timeout for an inactive server.", _IN_HAPROXY),
    "timeout_tunnel": About("Timeout for idle WebSockets and TCP connections.", _IN_HAPROXY),
    "timeout_check": About("Timeout for a health check.", _IN_HAPROXY),
    "wait_for_server": About(
        "How long [requests wait](../howto/wait-for-server.md): up to `10m`, or `off`.", _IN_LB
    ),
    "lines": About("Lines to add to the backend's section."),
    "max_unavailable": About("How many hosts may deploy or be ejected at once.", _IN_LB),
    "eject": About("[Eject](failures.md#a-failing-server-is-ejected) a failing HTTP server.", "no"),
}
