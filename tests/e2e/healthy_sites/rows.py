"""The rows of the table: healthy sites that look like a fault to some guard."""

import sys
from collections.abc import Callable
from enum import StrEnum
from typing import NamedTuple
from urllib.parse import urlsplit

from tests.e2e.busy.streams import Streams
from tests.e2e.busy.trial import HTTPS
from tests.e2e.departures.grid import Cookie
from tests.support.load import HOST_NAME, Http, LostError, Traffic
from tests.support.site import APPLICATION_PORT

COOKIE_NAME = "gossip_server"
DATABASE_PORT = 3306


class Event(StrEnum):
    REDEPLOY = "redeploy"  # of the running release, with the default check and with the README's flags
    ROLLBACK = "rollback"  # after a deploy that has failed
    JOIN = "join"
    RELOAD = "reload"
    CRASHED_AGENT = "crashed_agent"
    # The others happen only to a row that names them.
    VANISHED_HOST = "vanished_host"
    UNRELATED_FILE = "unrelated_file"  # is written into the directory of a ``ca-file``
    OUTAGE = "outage"  # of all applications, for a minute
    NETWORK_OUTAGE = "network_outage"  # of all hosts, for as long as a request can keep connecting
    DATABASE_OUTAGE = "database_outage"  # makes all pages fail, while the health checks pass
    RESTARTS_WITHOUT_AGENTS = "restarts_without_agents"  # of one application after the other


COMMON_EVENTS = Event.REDEPLOY, Event.ROLLBACK, Event.JOIN, Event.RELOAD, Event.CRASHED_AGENT
NETWORK_FAULTS = Event.VANISHED_HOST, Event.NETWORK_OUTAGE
FAULTS = *NETWORK_FAULTS, Event.OUTAGE, Event.DATABASE_OUTAGE, Event.RESTARTS_WITHOUT_AGENTS
"""The events that would fail requests in flight with any load balancer. Each sends its own requests."""


class Guards(StrEnum):
    """The settings `wait_for_server` and `eject`."""

    DEFAULT = "default"
    NO_EJECT = "no_eject"  # requests wait for 30 s
    EJECT = "eject"  # requests wait too


class Case(NamedTuple):
    event: Event = Event.REDEPLOY
    cookie: Cookie = Cookie.NONE
    guards: Guards = Guards.DEFAULT


class StandIn(NamedTuple):
    """An application of `stand_ins`. A real application has the same methods."""

    name: str
    health_check = "/healthz"

    def prepare(self, _site):
        """Set up what all hosts share."""

    def command(self, host, port):
        """Return the shell command that runs the release in the variable RELEASE on `host`."""
        return f"{sys.executable} -S -m tests.applications.stand_ins.server {self.name} {host.address} {port}"

    def streams(self, row, address, port, tls):
        """Return the open connections of a ``with`` block. They have the method `count_closed`."""
        if row.has_database:
            return Streams(address, DATABASE_PORT, 2)
        return Streams(address, port, 2, tls, prefix=urlsplit(row.url).path.removesuffix("/"))

    def count_unfinished(self, host):
        """Return how many connections to the application have ended without a request or a handshake."""
        path = host.folder / "unfinished"
        return path.stat().st_size if path.exists() else 0


class Row(NamedTuple):
    """A site. The texts are parts of lb.toml."""

    application: StandIn
    lb: str = ""
    routes: str = '"*" = "web"'
    backend: str = ""  # the keys of the backend web
    tables: str = ""
    url: str = f"http://{HOST_NAME}/"  # where visitors begin
    headers: tuple[tuple[str, str], ...] = ()  # of their requests
    page: str = "/"  # for ``--check``
    ignored: tuple[str, ...] = ()  # for ``--check-ignore``, which only a deploy with ``--check`` gets
    port: int = APPLICATION_PORT
    hosts: int = 2
    other_backend: str = ""  # the name of a backend whose one host runs `stand_ins.other_backend`
    has_database: bool = False  # each host also has a TCP service, on its next port
    is_exempt: bool = False  # from the default check, so a deploy without ``--check`` only opens a connection
    has_short_timeout: bool = False  # so any load balancer closes an event stream in a network outage
    descriptors: int = 0  # the load balancer's limit of file descriptors, if that is low
    visits: float = 10  # per second
    absence_seconds: float = 30  # of a crashed agent. A vanished host would lose its streams in that time
    traffic: Callable[[], list[Traffic]] = list  # more requests
    # Requests that are slow by design, and begin later. The argument has the cookie of the second host.
    slow_traffic: Callable[[dict[str, str]], list[Traffic]] = lambda _: []
    later_traffic: Callable[[], list[Traffic]] = list  # requests that begin after the event
    hardest: Case = Case()  # the case that is most likely to harm the site
    is_quick: bool = True  # the hardest case waits for no timer, so `make test` runs it


def work():
    """Keep three hosts with four workers 30% busy."""
    return [Traffic("work", 36, Http(path="/work"))]


def polls(_cookies):
    return [Traffic("poll", 4, Http(path="/poll/22", cookies={}))]


def gathered_polls(cookies):
    """A rolling deploy leaves all sticky clients on one server."""
    return [Traffic("poll", 10, Http(path="/poll/6", cookies=cookies))]


def gathered_uploads(cookies):
    return [Traffic("upload", 3, Http("POST", upload_seconds=25, cookies=cookies))]


class HalfClosing(Http):
    """Closes its sending side after the request, as ``nc -N`` does."""

    async def _send(self, stream, *request):
        await super()._send(stream, *request)
        await stream.send_eof()


async def get_broken_page(load, exchange):
    try:
        await Http(cookies={})(load, exchange)
    except LostError as error:
        if str(error) != "500":
            raise


PLAIN = StandIn("plain")
STRIPPED = {
    "routes": '"/api" = "web"',
    "backend": r"lines = ['http-request replace-path ^/api(/|$)(.*) /\2']",
    "url": f"http://{HOST_NAME}/api/",
    "ignored": ("/api/",),
}
BELOW_ROOT = {"url": f"http://{HOST_NAME}/shop/", "page": "/shop/"}
STATIC_BACKEND = {"routes": '"*" = "web"\n"/static" = "static"', "other_backend": "static"}
SECURE = {"tables": HTTPS, "url": f"https://{HOST_NAME}/"}
WARMING = {"hosts": 3, "visits": 2, "traffic": work, "hardest": Case(guards=Guards.EJECT), "is_quick": False}
GATHERED = {"visits": 1, "hardest": Case(Event.RELOAD, Cookie.STICKY), "is_quick": False}
CUT_OFF = {"hosts": 3, "hardest": Case(Event.NETWORK_OUTAGE), "is_quick": False}

REGRESSIONS = {
    "port-80": Row(StandIn("canonical_host"), port=80),
    "stripped-prefix-and-language": Row(StandIn("language_with_prefix"), **STRIPPED),
    "login-needs-host": Row(StandIn("login_needs_host"), page=f"http://{HOST_NAME}/"),
    "session-steps": Row(StandIn("session_steps")),
    "warm-up": Row(StandIn("warms_up"), **WARMING),
    "database": Row(
        PLAIN,
        tables=f'[lb.backend.db]\ntcp_listen = ["{{address}}:{DATABASE_PORT}"]\n'
        f'lines = ["option httpchk GET /healthz", "default-server port {APPLICATION_PORT}"]',
        has_database=True,
        hardest=Case(Event.CRASHED_AGENT),
    ),
    "long-connect-timeout": Row(
        PLAIN,
        backend='timeout_connect = "30s"',
        hosts=3,
        hardest=Case(Event.VANISHED_HOST),
        is_quick=False,
    ),
    "gathered-polls": Row(PLAIN, slow_traffic=gathered_polls, **GATHERED),
}
"""The sites that a guard has harmed once, in their hardest case."""

MANUAL = {
    "readme": Row(PLAIN, hardest=Case(cookie=Cookie.PAGE)),
    "routed-host": Row(StandIn("allowed_hosts"), routes=f'"{HOST_NAME}" = "web"'),
    "wildcard-host": Row(
        StandIn("allowed_hosts"),
        routes='"*.example.com" = "web"',
        backend=f'health_check_host = "{HOST_NAME}"',
    ),
    "routed-path": Row(
        StandIn("below_prefix"), routes=f'"{HOST_NAME}/shop" = "web"', url=f"http://{HOST_NAME}/shop/"
    ),
    "redirected-host": Row(
        StandIn("allowed_hosts"),
        routes=f'"www.example.com" = "http://{HOST_NAME}"\n"{HOST_NAME}" = "web"',
        url="http://www.example.com/",
    ),
    "stripped-prefix": Row(StandIn("links_with_prefix"), **STRIPPED),
    "static-backend": Row(StandIn("without_files"), **STATIC_BACKEND),
    "https": Row(StandIn("https_only"), routes=f'"{HOST_NAME}" = "web"', **SECURE),
    "https-at-a-proxy": Row(StandIn("https_only"), headers=(("X-Forwarded-Proto", "https"),)),
}
"""Each route and recipe of the manual that changes a path, a Host or the scheme."""

OTHERS = {
    "public-links": Row(StandIn("public_links")),
    "rewritten-host": Row(
        StandIn("files_need_host"),
        backend='lines = ["http-request set-header Host tenant.internal"]',
        page="http://tenant.internal/",
    ),
    "trusts-only-haproxy": Row(
        StandIn("trusts_only_haproxy"), routes=f'"{HOST_NAME}" = "web"', ignored=("/",), **SECURE
    ),
    "static-backend-and-own-script": Row(StandIn("with_one_own_script"), **STATIC_BACKEND),
    "external-login": Row(
        StandIn("external_login"), routes='"*" = "web"\n"/auth" = "auth"', other_backend="auth"
    ),
    "forgotten-script": Row(
        StandIn("forgotten_script"), ignored=("/old/counter.js",), hardest=Case(Event.ROLLBACK)
    ),
    "single-page": Row(StandIn("single_page"), ignored=("/theme.css",)),
    "type-from-haproxy": Row(
        StandIn("untyped_module"),
        backend='lines = ["http-response replace-header Content-Type .*octet-stream text/javascript"]',
        ignored=("/app.mjs",),
    ),
    "quirks-mode": Row(StandIn("quirks_mode")),
    "entity-in-query": Row(StandIn("entity_in_query")),
    "unused-imports": Row(StandIn("unused_imports")),
    "protected-files": Row(StandIn("protected_files"), ignored=("/static/",)),
    "home-is-missing": Row(StandIn("home_is_missing"), **BELOW_ROOT),
    "home-needs-password": Row(StandIn("home_needs_password"), **BELOW_ROOT),
    "home-redirects": Row(StandIn("home_redirects"), **BELOW_ROOT),
    "home-always-fails": Row(StandIn("home_always_fails"), is_exempt=True, **BELOW_ROOT),
    "home-always-fails-at-rollback": Row(
        StandIn("home_always_fails"), is_exempt=True, hardest=Case(Event.ROLLBACK), **BELOW_ROOT
    ),
    "home-starts-late": Row(StandIn("home_starts_late"), is_exempt=True, **BELOW_ROOT),
    "slow-page-with-prefix": Row(StandIn("slow_with_prefix"), is_quick=False, **STRIPPED),
    "cold-cache": Row(StandIn("fills_its_cache"), **WARMING),
    "gathered-uploads": Row(PLAIN, slow_traffic=gathered_uploads, **GATHERED),
    # Among four hosts, the server with the long polls gets a quick request only every few seconds.
    "gathered-polls-and-rare-pages": Row(PLAIN, hosts=4, slow_traffic=gathered_polls, **GATHERED),
    "polls-begin": Row(PLAIN, visits=1, slow_traffic=polls, hardest=Case(Event.JOIN), is_quick=False),
    "directory-of-authorities": Row(
        PLAIN,
        tables=HTTPS.replace('"]', ' verify optional ca-file {folder}/authorities"]', 1),
        url=SECURE["url"],
        hardest=Case(Event.UNRELATED_FILE),
        is_quick=False,
    ),
}

LIKE_AN_OUTAGE = {
    "half-closing-clients": Row(
        PLAIN, traffic=lambda: [Traffic("half-closed", 10, HalfClosing())], hardest=Case(Event.RELOAD)
    ),
    "only-client-gets-500": Row(
        StandIn("home_always_fails"),
        hosts=3,
        visits=1,
        is_exempt=True,
        traffic=lambda: [Traffic("broken page", 3, get_broken_page)],
        hardest=Case(Event.JOIN),
        is_quick=False,
        **BELOW_ROOT,
    ),
    **{
        event.replace("_", "-"): Row(PLAIN, hosts=3, hardest=Case(event), is_quick=False)
        for event in (Event.OUTAGE, Event.DATABASE_OUTAGE, Event.RESTARTS_WITHOUT_AGENTS)
    },
    "network-outage": Row(PLAIN, **CUT_OFF),
    "short-server-timeout": Row(PLAIN, backend='timeout_server = "5s"', has_short_timeout=True, **CUT_OFF),
    # The requests of the network outage fit into its maxconn only if each uses one connection.
    "few-descriptors": Row(PLAIN, descriptors=3400, **CUT_OFF),
}
"""The sites that the default wait or the default ejection could harm."""

LIKE_A_LOST_PASSWORD = {
    # The new login page must be public. The password closes the old one at /index.php/auth, which web gets.
    "password-for-old-login": Row(
        StandIn("external_login"),
        routes='"*" = "web"\n"/auth" = "auth"',
        backend='basic_auth = "ann:sesame"\nbasic_auth_paths = ["/auth"]',
        other_backend="auth",
        hardest=Case(Event.RELOAD),
    ),
    # While web announces maintenance, the shop gets only its webhooks. It keeps the password for its return.
    "password-of-parked-backend": Row(
        PLAIN,
        routes='"*" = "web"\n"/webhooks" = "shop"',
        tables='[lb.backend.shop]\nbasic_auth = "ann:sesame"\nbasic_auth_paths = ["/admin"]',
        other_backend="shop",
        hardest=Case(Event.RELOAD),
    ),
}
"""The sites whose routes send a path of `basic_auth_paths` to a backend without a password, on purpose."""

ROWS = REGRESSIONS | MANUAL | OTHERS | LIKE_AN_OUTAGE | LIKE_A_LOST_PASSWORD
