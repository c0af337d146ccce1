"""Two sites that differ only in `wait_for_server` get the same requests, and must give equal results.

While a backend has a server, the setting changes nothing. A request that has waited gets what it would have
got a moment later. Both sites use the same applications, whose health the test sets by command.
"""

import gzip
import re
import subprocess
from contextlib import ExitStack
from typing import NamedTuple

import pytest

from lb.haproxy.render.backend_settings import BackendSettings
from tests.integration.lb.haproxy.waiting_recipes import RECIPES, combine, draw
from tests.integration.lb.haproxy.waiting_site import CLIENT, USER_CONFIG, WaitingSite
from tests.support.certificates import issue
from tests.support.waiting import TIMEOUT, eventually

pytestmark = [pytest.mark.haproxy, pytest.mark.needs("curl")]

SERVERS = ("a", "b")
CACHEABLE = ("/style.css", "-HReply-Header: Cache-Control: max-age=3600")
LOGIN = ("/login", "-dname", "-HAccept: text/html", "-HReply-Header: Set-Cookie: SRV=session")
REQUESTS = (
    ("/api/users?page=2", "-HX-Forwarded-For: 192.0.2.1", "-HAccept-Encoding: gzip"),
    LOGIN,
    CACHEABLE,
    CACHEABLE,
    ("/busy", "-HReply-Status: 503"),
    ("/odd", "-HReply-Status: 599"),
    ("/close",),
    ("/close", "-dorder"),
    ("/", "-bSRV=lb:wait", "-HX-Server: lb:wait"),
)
"""Each request is a path, and options of curl."""
FORGED = ("/", "-HX-Gossip-Wait: key,b", "-HReply-Header: X-Gossip-Error: 503")
QUICK = ["cookie-indirect", "frontend-pages", "caching-header", "counter-2", "retry-all"]


def _cases(combinations, *marks):
    return [pytest.param(names, id="+".join(names), marks=marks) for names in combinations]


COMBINED = [
    *_cases([QUICK, ["page_cookie"]]),
    *_cases(draw(seed=0), pytest.mark.system),
    *_cases((names for seed in range(1, 9) for names in draw(seed)), pytest.mark.soak),
]
ALONE = _cases(([name] for name, recipe in RECIPES.items() if recipe.is_alone), pytest.mark.system)


class Result(NamedTuple):
    """What a client has received, and what the servers have received for its request."""

    status: str
    headers: list[str]
    body: bytes
    received: list[dict]


class Pair(ExitStack):
    """The sites `plain` and `waiting`."""

    def __init__(self, new_directory):
        super().__init__()
        self._new_directory = new_directory
        self._applications = {}
        self._files = new_directory()
        (self._files / "site.pem").write_bytes(issue("site", issuer=None).combined)
        for status in (502, 503, 504):
            (self._files / f"{status}.http").write_text(
                f"HTTP/1.0 {status} Sorry\r\nX-Page: own\r\n\r\nsorry"
            )

    def start(self, names, *lines, wait="5m"):
        """Start both sites with the recipes `names`, and more `lines` in the backend."""
        self._recipe = combine(names)
        self.plain, self.waiting = (self._start_site(lines, each) for each in ("", wait))

    def _fill(self, lines):
        return tuple(line.replace("DIR", str(self._files)) for line in lines)

    def _start_site(self, more_lines, wait):
        recipe = self._recipe
        kind = "user-managed" if recipe.needs_user_file else "generated"
        site = self.enter_context(WaitingSite(self._new_directory(), kind))
        site.applications = self._applications
        # With a hash, the choice of a server does not depend on earlier requests.
        lines = self._fill(("balance source", *recipe.backend, *more_lines))
        if recipe.needs_user_file:
            settings = {"user_config": self._user_config()}
        else:
            settings = dict(
                recipe.settings, global_lines=recipe.process, defaults_lines=self._fill(recipe.defaults)
            )
            settings["backend"] = {"web": BackendSettings(**dict(recipe.backend_settings))}
        site.start(*lines, wait=wait, servers=SERVERS, **settings)
        for name in SERVERS:
            eventually(lambda name=name: site.row(name)["check_status"] == "L4OK")
            site.ask(f"disable health web/{name}")
        return site

    def _user_config(self):
        recipe = self._recipe
        additions = {
            "zero-warning\n    maxconn 1000": recipe.process or ("maxconn 1000",),
            "option forwardfor": ("option forwardfor", *recipe.defaults, *recipe.sections),
            "{bind}": (" ".join(("{bind}", *recipe.bind)), *recipe.frontend),
        }
        text = USER_CONFIG
        for old, lines in additions.items():
            text = text.replace(old, "\n    ".join(self._fill(lines)))
        return text

    def send(self, site, request):
        """Send `request` to `site`, and return the future of its `Result`."""
        path, *options = request
        command = [
            *("curl", "-q", "-si", "--noproxy", "*", "--interface", CLIENT, "--max-time", str(TIMEOUT)),
            *("--connect-to", "::{}:{}".format(*site.address), *self._fill(self._recipe.curl), *options),
            f"site.test{path}",
        ]
        for application in self._applications.values():
            application.requests.clear()
        return site.pool.submit(lambda: self._result(subprocess.check_output(command)))

    def _result(self, output):
        head, _, body = output.partition(b"\r\n\r\n")
        status, *headers = head.decode().split("\r\n")
        if "content-encoding: gzip" in headers:
            body = gzip.decompress(body)
        return Result(
            status, sorted(each for each in headers if not each.startswith("age:")), body, self.received()
        )

    def received(self):
        return [request for application in self._applications.values() for request in application.requests]

    def compare(self, request):
        """Assert that both sites treat `request` alike, and return its result."""
        expected = self.send(self.plain, request).result()
        assert self.send(self.waiting, request).result() == expected, request
        return expected

    def compare_after_wait(self, request):
        expected = self.send(self.plain, request).result()
        # Servers return one at a time, and the request may be released in between.
        expected_first = sorted(SERVERS, key=lambda name: not self._applications[name].requests)
        eventually(lambda: self.waiting.row("BACKEND")["scur"] == "0")
        set_health(self.waiting, "down")
        pending = self.send(self.waiting, request)
        eventually(lambda: pending.done() or self.waiting.row("BACKEND")["scur"] != "0")
        set_health(self.waiting, "up", expected_first)
        assert pending.result() == expected, request

    def log_in_at_other_server(self):
        """Return the requests of a client whose cookie names the server that the hash does not choose."""
        self.compare(LOGIN)
        usual = [name for name in SERVERS if self._applications[name].requests]
        self.set_health("down", usual)
        cookie = re.search(r"set-cookie: (SRV=(?!session)[^;\n]+)", "\n".join(self.compare(LOGIN).headers))
        self.set_health("up", usual)
        return [(*request, f"-bx=1; {cookie[1]}; y=2") for request in (("/",), CACHEABLE)] if cookie else []

    def set_health(self, health, servers=SERVERS):
        for site in (self.plain, self.waiting):
            set_health(site, health, servers)


def set_health(site, health, servers=SERVERS):
    site.ask(";".join(f"set server web/{name} health {health}" for name in servers))


@pytest.fixture
def pair(tmp_path_factory):
    with Pair(lambda: tmp_path_factory.mktemp("w")) as pair:
        yield pair


@pytest.mark.parametrize("names", [*COMBINED, *ALONE])
def test_request_gets_the_same_result_with_and_without_a_wait(pair, names):
    pair.start(names)
    requests = (*pair.log_in_at_other_server(), *REQUESTS)
    for request in requests:
        pair.compare_after_wait(request)
    for request in (*requests, FORGED):
        pair.compare(request)


@pytest.mark.parametrize("names", COMBINED)
def test_expired_wait_equals_a_backend_without_servers(pair, names):
    pair.start(names, wait="100ms")
    requests = (*pair.log_in_at_other_server(), LOGIN, FORGED)
    pair.set_health("down")
    for request in requests:
        pair.compare(request)


@pytest.mark.system
@pytest.mark.parametrize("names", COMBINED)
def test_overloaded_sites_reject_the_same_requests(pair, names):
    pair.start(names, "default-server maxconn 1", "timeout connect 300ms", "timeout server 5m")
    pair.set_health("down", ["b"])
    for site in (pair.plain, pair.waiting):
        pair.send(site, ("/hang", "--max-time", str(2 * TIMEOUT)))
        eventually(pair.received)
    assert not pair.compare(LOGIN).received


@pytest.mark.system
@pytest.mark.parametrize("names", COMBINED)
def test_server_timeout_after_a_wait_equals_one_without(pair, names):
    pair.start(names, "timeout server 500ms")
    pair.compare_after_wait(("/hang", "-dorder"))


@pytest.mark.system
def test_canary_gets_the_same_requests(pair):
    pair.start([], "balance roundrobin")
    for site in (pair.plain, pair.waiting):
        site.ask("set weight web/a 4; set weight web/b 1")
    assert len({pair.compare(("/",)).body for _ in range(15)}) == len(SERVERS)
