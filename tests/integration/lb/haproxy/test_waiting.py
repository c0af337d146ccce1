"""With `wait_for_server`, a request that no server has received waits, and then acts like any other."""

import json
import os
import re
import signal
import ssl
import subprocess
import time
from concurrent.futures import wait
from contextlib import closing
from hashlib import sha256
from http.client import HTTPConnection

import pytest
import trio
from h2.connection import H2Connection
from h2.events import ResponseReceived
from msgspec.structs import replace

from lb.haproxy.backend.waiting.script import COPY_NAME, SCRIPT, has_just_rejected
from lb.haproxy.config.parser import WAIT_NAME
from lb.haproxy.render.backend_settings import BackendSettings
from lb.haproxy.render.renderer import Renderer
from lb.policy.view import NO_BACKEND, ServerName
from tests.integration.lb.haproxy.waiting_site import CLIENT, KINDS, STORED, USER_CONFIG, WaitingSite
from tests.support.certificates import issue
from tests.support.real_haproxy import HOST
from tests.support.releases import LAST_RELEASE
from tests.support.waiting import TIMEOUT, eventually

pytestmark = pytest.mark.haproxy

RULES = (
    r"http-request replace-path ^/[^/]*(/.*) \1",
    "http-request add-header X-Client %[src]",
    "http-request set-var(txn.method) method",
    "http-response add-header X-Method %[var(txn.method)]",
    "http-after-response add-header X-Server %s",
    "cookie SRV insert indirect nocache dynamic",
    "dynamic-cookie-key key",
)
HANGING = b"GET /hang HTTP/1.1\r\nHost: a\r\n\r\n"
UPGRADE = (
    b"GET / HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: websocket\r\n"
    b"Sec-WebSocket-Key: dGhlIHNhbXBsZSBub25jZQ==\r\n\r\n"
)

MARKED = STORED / f"marked-{LAST_RELEASE}"


@pytest.fixture(params=KINDS)
def any_site(request, tmp_path_factory):
    with WaitingSite(tmp_path_factory.mktemp("w"), request.param) as site:
        yield site


@pytest.fixture
def generated(tmp_path_factory):
    with WaitingSite(tmp_path_factory.mktemp("w"), "generated") as site:
        yield site


@pytest.fixture
def user_managed(tmp_path_factory):
    with WaitingSite(tmp_path_factory.mktemp("w"), "user-managed") as site:
        yield site


@pytest.mark.parametrize("lines", [(), RULES[-2:]], ids=["plain", "sticky"])
def test_request_waits_after_its_connection_attempts_have_failed(any_site, lines):
    any_site.start(*lines, servers="abc")
    any_site.crash(is_noticed=False)
    reply = any_site.send("POST", body=b"order")
    any_site.expect_waiting(2)
    any_site.applications["b"].start()
    assert reply.result().status == 200
    assert any_site.applications["b"].paths == ["/"]


def test_waited_request_and_its_response_equal_those_without_a_wait(any_site):
    any_site.start(*RULES)

    def send():
        return any_site.send("POST", "/one/two/three?q", b"order", {"X-Forwarded-For": "192.0.2.1"})

    direct = send().result()
    seen = json.loads(direct.body)
    assert seen["path"] == "/two/three?q"
    assert ["x-client", CLIENT] in seen["headers"]
    assert [value[:4] for name, value in direct.headers if name == "set-cookie"] == ["SRV=", "app="]
    assert any_site.after_waiting(send) == direct


@pytest.mark.parametrize("option", ["header X-Real-IP", "except 127.0.0.0/8", "except 10.0.0.0/8", "if-none"])
def test_each_form_of_forwardfor_adds_its_header_once(user_managed, option):
    user_managed.start(user_config=USER_CONFIG.replace("forwardfor", f"forwardfor {option}"))

    def send():
        return user_managed.send(headers={"X-Forwarded-For": "192.0.2.1"})

    direct = send().result()
    assert user_managed.after_waiting(send) == direct


def test_request_waits_through_reloads_for_a_server_of_the_last_worker(any_site):
    any_site.start(*RULES)
    any_site.crash()
    reply = any_site.send("POST", "/one/two/three", b"order")
    any_site.expect_waiting(1)
    for _ in range(2):
        any_site.reload()
        any_site.expect_waiting(2)
    any_site.reload(["b"])
    waited = reply.result()
    assert any_site.applications["b"].paths == ["/two/three"]
    waited.headers.remove(("connection", "close"))  # as after each response of an old worker
    assert waited == any_site.send("POST", "/one/two/three", b"order").result()


@pytest.mark.parametrize("lines", [(), ("option allbackups",)], ids=["in the listener", "in the backend"])
def test_request_to_an_old_worker_with_a_server_does_not_wait(generated, lines):
    generated.start(*lines)
    with closing(HTTPConnection(*generated.address, TIMEOUT)) as client:
        client.request("GET", "/before")
        client.getresponse().read()
        generated.reload(["a"])
        eventually(lambda: "Proxy web stopped" in generated.log.read_text())
        client.request("GET", "/after")
        assert client.getresponse().status == 200


@pytest.mark.system
@pytest.mark.parametrize("script", [MARKED / COPY_NAME, SCRIPT], ids=["old", "new"])
def test_request_that_waits_with_the_lines_of_the_last_release_reaches_the_next_worker(user_managed, script):
    user_managed.start(servers=())
    files = user_managed.files
    config = (MARKED / "haproxy.cfg").read_text()
    local = {
        f"/srv/lb/{COPY_NAME}": script,
        "/run/haproxy/admin.sock": files.sockets.admin,
        "10.0.0.100:80": "{}:{}".format(*user_managed.address),
        r"abns@\S+": re.search(r"abns@\S+", files.config.read_text())[0],
        r".*(server web-|server-state).*\n": "",
    }
    for then, now in local.items():
        config = re.sub(then, str(now), config)
    files.config.write_text(config)
    user_managed.reload_file()
    eventually(lambda: "Proxy web stopped" in user_managed.log.read_text())
    reply = user_managed.send("POST", body=b"order")
    user_managed.expect_waiting(1)
    user_managed.reload()
    user_managed.expect_waiting(2)
    user_managed.reload(["a"])
    assert (reply.result().status, dict(reply.result().headers)["x-operator"]) == (200, "yes")
    assert user_managed.applications["a"].paths == ["/"]


def test_large_upload_waits(generated):
    generated.start()
    body = bytes(range(250)) * 120_000

    def send():
        return generated.send("POST", body=body)

    direct = send().result()
    waited = generated.after_waiting(send)
    assert waited.status == 200
    assert json.loads(waited.body)["body"] == sha256(body).hexdigest()
    assert waited == direct


@pytest.mark.needs("curl")
def test_http2_request_waits(generated):
    generated.start(*RULES)
    url = "http://{}:{}/one/two".format(*generated.address)
    command = ["curl", "-qsi", "--noproxy", "*", "--http2-prior-knowledge", "-d", "order", url]

    def send():
        return generated.pool.submit(subprocess.check_output, command, timeout=TIMEOUT)

    direct = send().result()
    assert direct.startswith(b"HTTP/2 200")
    assert sorted(generated.after_waiting(send).splitlines()) == sorted(direct.splitlines())


def test_websocket_waits_beyond_the_timeouts_of_client_and_server(generated):
    generated.start(timeout_client="500ms", timeout_server="500ms")
    generated.crash()
    client = generated.connect()
    client.sendall(UPGRADE)
    generated.expect_waiting(1)
    time.sleep(1.2)
    generated.expect_waiting(1)


def start_with_tls(site, offered, accepted):
    """Start a site whose HAProxy offers, and whose application accepts, these protocols with ALPN."""
    path = site.files.directory / "pem"
    path.write_bytes(issue("a.example").combined)
    # With `addr`, the health checks use no TLS.
    site.start(f"default-server ssl verify none addr {HOST} alpn {offered}")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(path)
    context.set_alpn_protocols([accepted])
    site.applications["a"].tls = context


@pytest.mark.parametrize("may_use_http2", [False, True])
def test_websocket_works_after_a_wait(generated, may_use_http2):
    if may_use_http2:
        start_with_tls(generated, "h2,http/1.1", "http/1.1")
    else:
        generated.start()
    generated.crash()
    client = generated.connect()
    client.sendall(UPGRADE)
    generated.expect_waiting(1)
    generated.applications["a"].start()
    with client.makefile("rb") as stream:
        assert stream.readline().startswith(b"HTTP/1.1 101")
        while stream.readline().strip():
            pass
        client.sendall(b"hello\n")
        assert stream.readline() == b"hello\n"


def test_server_timeout_applies_with_and_without_a_wait(any_site):
    any_site.start("timeout server 300ms")

    def send():
        return any_site.send(path="/hang")

    assert send().result().status == 504
    assert any_site.after_waiting(send).status == 504


@pytest.mark.parametrize(("size", "is_noticed"), [(5, True), (5, False), (40_000, False)])
def test_request_of_a_client_that_has_given_up_never_runs(any_site, size, is_noticed):
    any_site.start()
    any_site.crash(is_noticed=is_noticed)
    client = any_site.connect()
    client.sendall(b"POST /abandoned HTTP/1.1\r\nHost: a\r\nContent-Length: %d\r\n\r\n" % size + bytes(size))
    any_site.expect_waiting(1 if is_noticed else 2)
    client.close()
    any_site.expect_waiting(0)
    any_site.applications["a"].start()
    assert any_site.send().result().status == 200
    assert any_site.applications["a"].paths == ["/"]


def test_request_that_is_abandoned_after_a_reload_never_runs(generated):
    generated.start()
    generated.crash()
    client = generated.connect()
    client.sendall(b"POST /abandoned HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\norder")
    generated.expect_waiting(1)
    generated.reload()
    generated.expect_waiting(2)
    client.close()
    generated.expect_waiting(0)
    assert generated.applications["a"].paths == []


def test_waited_post_is_not_repeated_after_a_server_has_received_it(any_site):
    any_site.start()
    assert any_site.after_waiting(lambda: any_site.send("POST", "/close", b"order")).status == 502
    assert any_site.applications["a"].paths == ["/close"]


def test_wait_ends_with_the_response_of_a_backend_without_servers(any_site):
    page = 'http-error status 503 content-type text/plain string "back soon"'
    any_site.start(page, *RULES[-2:], wait="200ms")
    any_site.crash()
    reply = any_site.send().result()
    assert (reply.status, reply.body) == (503, b"back soon")
    assert "set-cookie" not in dict(reply.headers)


def test_rule_that_always_chooses_the_listener_ends_in_an_error(generated):
    generated.start(f"use-server {WAIT_NAME} if TRUE")
    assert generated.send().result().status == 503


def test_first_server_to_return_does_not_get_all_requests_at_once(generated):
    generated.start()
    generated.crash()
    for _ in range(100):
        generated.connect().sendall(HANGING)
    generated.expect_waiting(100)
    generated.ask("disable health web/a")
    generated.applications["a"].start()
    began = time.monotonic()
    generated.ask("set server web/a health up")
    eventually(lambda: len(generated.applications["a"].paths) == 100)
    assert time.monotonic() - began > 2  # 0.1 s without turns; a slow machine can only lengthen this time


def test_queued_request_waits_if_its_server_crashes(generated):
    generated.start("default-server maxconn 1", "timeout queue 5m")
    generated.connect().sendall(HANGING)
    eventually(lambda: generated.applications["a"].paths)
    reply = generated.send()
    eventually(lambda: generated.row("BACKEND")["qcur"] == "1")
    generated.crash()
    generated.ask("shutdown sessions server web/a")
    generated.applications["a"].start()
    assert reply.result().status == 200


def test_requests_are_not_released_into_a_queue(generated):
    generated.start("default-server maxconn 1", "timeout queue 5m", global_lines=("nbthread 1",))
    generated.crash()
    for _ in range(6):
        generated.connect().sendall(HANGING)
    generated.expect_waiting(6)
    generated.applications["a"].start()
    eventually(lambda: generated.row("BACKEND")["qcur"] != "0")
    time.sleep(0.3)  # three polls; a slow machine can only release fewer requests
    assert generated.row("BACKEND")["qmax"] == "1"


def test_wait_expires_across_reloads(generated):
    generated.start(wait="1500ms")
    generated.crash()
    began = time.monotonic()
    reply = generated.send()
    eventually(lambda: generated.row("FRONTEND", WAIT_NAME)["stot"] != "0")
    # The new workers have a longer wait, so that even one restart of the deadline outlasts the loop.
    generated.files.renderer = Renderer(replace(generated.files.renderer.config, wait_for_server="5m"))
    for _ in range(20):
        if wait([reply], timeout=0.5).done:
            break
        generated.reload()
    assert reply.result(timeout=0).status == 503
    assert time.monotonic() - began > 1.4


def test_reload_of_a_worker_that_once_stalled_does_not_shorten_the_wait(generated):
    generated.start("default-server check inter 100ms", wait="3s", global_lines=("nbthread 1",))
    worker = generated.worker_pid()
    os.kill(worker, signal.SIGSTOP)
    time.sleep(3)
    os.kill(worker, signal.SIGCONT)
    generated.crash()
    began = time.monotonic()
    reply = generated.send()
    eventually(lambda: generated.row("FRONTEND", WAIT_NAME)["stot"] != "0")
    generated.reload()
    assert reply.result().status == 503
    assert time.monotonic() - began > 2.9  # a slow machine can only lengthen this time


@pytest.mark.soak
def test_request_waits_through_the_reload_of_a_worker_that_once_stalled(generated):
    """On HAProxy 2.6 and 3.0, a worker's own clock falls behind in each stall that delays a timer."""
    seconds = 45  # two reloads must fit into the wait, and the wait into the client's timeout
    generated.start("default-server check inter 100ms", wait=f"{seconds}s", global_lines=("nbthread 1",))
    worker = generated.worker_pid()
    os.kill(worker, signal.SIGSTOP)
    time.sleep(seconds + 3)
    os.kill(worker, signal.SIGCONT)
    generated.crash()
    reply = generated.send()
    generated.expect_waiting(1)
    generated.reload()
    eventually(lambda: reply.done() or generated.row("FRONTEND", WAIT_NAME)["scur"] == "2")
    generated.reload(["b"])
    assert reply.result().status == 200


def test_expired_wait_is_not_retried(generated):
    generated.start("retry-on conn-failure 503", wait="200ms")
    generated.crash(is_noticed=False)
    assert generated.send().result().status == 503
    assert generated.row(WAIT_NAME)["wretr"] == "0"
    assert int(generated.row("FRONTEND", WAIT_NAME)["stot"]) <= 2


@pytest.mark.parametrize("headers", [{}, {"X-Gossip-Wait": "key,x; admin=1"}], ids=["plain", "forged"])
def test_request_that_has_tried_a_server_gets_no_new_retries_or_cookies(generated, headers):
    generated.start(*RULES[-2:], health_check_interval="1m")
    generated.crash(is_noticed=False)
    reply = generated.send(path="/close", headers=headers)
    generated.expect_waiting(2)
    generated.ask("disable health web/a")
    generated.applications["a"].start()
    generated.ask("set server web/a health up")
    assert reply.result().status == 502
    (request,) = generated.applications["a"].requests
    assert dict(request["headers"]).keys().isdisjoint(("cookie", "x-gossip-wait"))


def sticky_client(site):
    """Return a function that sends a request with the cookie of a first response."""
    cookie = next(value for _, value in site.send().result().headers if value.startswith("SRV="))
    return lambda: site.send(headers={"Cookie": cookie.split(";")[0]})


def test_sticky_client_keeps_its_server_through_a_reload(generated):
    generated.start(servers="b", sticky_cookie="SRV")
    send = sticky_client(generated)
    direct = send().result()
    generated.ask("set server web/b state maint")
    reply = send()
    generated.expect_waiting(1)
    generated.reload("ab")
    waited = reply.result()
    waited.headers.remove(("connection", "close"))  # as after each response of an old worker
    assert waited == direct


def test_sticky_client_reaches_the_last_server_while_it_drains(generated):
    generated.start(sticky_cookie="SRV")
    send = sticky_client(generated)
    generated.ask("set server web/a state drain")
    assert send().result().status == 200


def test_sticky_client_gives_its_own_server_time_to_return(generated):
    generated.start(sticky_cookie="SRV")
    send = sticky_client(generated)
    generated.ask("set server web/a state maint")
    began = time.monotonic()
    reply = send()
    eventually(lambda: generated.row("FRONTEND", WAIT_NAME)["req_tot"] == "1")
    generated.ask("set server web/a state ready")
    assert reply.result().status == 200
    assert time.monotonic() - began > 0.5


def test_request_is_rejected_if_the_listener_could_not_accept_it(generated):
    generated.start(global_lines=("maxconn 8",), timeout_http_request="5m", timeout_client="5m")
    generated.crash()
    for _ in range(7):
        generated.connect()
    eventually(lambda: generated.row("FRONTEND", "http")["scur"] == "7")
    assert generated.send().result().status == 503


@pytest.mark.parametrize("lines", [(), ("option allbackups",)], ids=["in the listener", "in the backend"])
@pytest.mark.parametrize("section", ["frontend", "listen"])
def test_half_of_the_connections_of_a_frontend_may_wait(user_managed, section, lines):
    config = USER_CONFIG.replace("frontend site", f"    maxconn 10\n{section} site")
    user_managed.start(*lines, user_config=config)
    user_managed.crash()
    for _ in range(3):
        user_managed.connect()  # idle connections do not count
    # The script counts anew in each second, so let the requests arrive on both sides of a second's end.
    time.sleep((0.97 - time.time()) % 1)
    replies = [user_managed.send() for _ in range(3)]
    time.sleep(0.04)
    replies += [user_managed.send() for _ in range(4)]
    eventually(lambda: sum(reply.done() for reply in replies) >= 2)
    user_managed.applications["a"].start()
    assert sorted(reply.result().status for reply in replies) == [200] * 5 + [503] * 2


def fill_the_wait(site, count):
    for _ in range(count):
        site.connect().sendall(HANGING)
    eventually(lambda: site.row("FRONTEND", WAIT_NAME)["req_tot"] == str(count))


GLOBAL_LIMIT = USER_CONFIG.replace("maxconn 1000", "maxconn 20\n    nbthread 1")
FRONTEND_LIMIT = GLOBAL_LIMIT.replace("maxconn 20", "maxconn 99").replace("{bind}", "{bind}\n    maxconn 10")


@pytest.mark.parametrize("config", [GLOBAL_LIMIT, FRONTEND_LIMIT], ids=["global", "frontend"])
@pytest.mark.parametrize("lines", [(), RULES[-2:]], ids=["plain", "sticky"])
def test_request_above_a_limit_is_rejected_without_a_second_connection(user_managed, config, lines):
    user_managed.start(
        *lines, 'http-error status 503 content-type text/plain string "soon"', user_config=config
    )
    user_managed.crash()
    fill_the_wait(user_managed, 5)

    def is_rejected_in_the_first_pass():
        before, reply = user_managed.row(WAIT_NAME)["stot"], user_managed.send().result()
        assert (reply.status, reply.body) == (503, b"soon")
        return user_managed.row(WAIT_NAME)["stot"] == before

    eventually(lambda: any(is_rejected_in_the_first_pass() for _ in range(5)))
    user_managed.ask(f"shutdown sessions server web/{WAIT_NAME}")
    user_managed.expect_waiting(0)
    eventually(lambda: wait([user_managed.send()], timeout=0.3).not_done, what="requests wait again")


@pytest.mark.parametrize("rule", ["http-request return status 200", "use-server %[str(a)]"])
def test_limit_spares_a_request_that_need_not_wait(user_managed, rule):
    user_managed.start(f"{rule} if {{ path /spared }}", user_config=GLOBAL_LIMIT)
    user_managed.ask("set server web/a state drain")
    fill_the_wait(user_managed, 5)
    statuses = [user_managed.send(path=path).result().status for path in ("/", "/spared") * 5]
    assert statuses == [503, 200] * 5


@pytest.mark.parametrize(("action", "status"), [("deny", 403), ("auth", 401), ("tarpit status 429", 429)])
def test_limit_keeps_the_status_of_a_rule_that_rejects(user_managed, action, status):
    rule = f"http-request {action} if {{ path /private }}"
    user_managed.start("timeout tarpit 1ms", rule, user_config=GLOBAL_LIMIT)
    user_managed.crash()
    fill_the_wait(user_managed, 5)
    statuses = [user_managed.send(path=path).result().status for path in ("/", "/private") * 5]
    assert statuses == [503, status] * 5


def test_rejection_stays_in_the_first_pass_with_basic_auth(generated):
    settings = BackendSettings(basic_auth=("user:secret",), basic_auth_paths=("/private",))
    generated.start(backend={"web": settings}, global_lines=("maxconn 20", "nbthread 1"))
    generated.crash()
    fill_the_wait(generated, 5)

    def has_rejected_in_the_first_pass():
        before = int(generated.row(WAIT_NAME)["stot"])
        statuses = [generated.send(path=path).result().status for path in ("/", "/private") * 5]
        assert statuses == [503, 401] * 5
        return int(generated.row(WAIT_NAME)["stot"]) < before + 5

    eventually(has_rejected_in_the_first_pass)


@pytest.mark.parametrize(
    "line", ["http-request del-header Authorization", "http-after-response set-header X-Served-By %s"]
)
def test_protected_page_is_private_after_a_wait(generated, line):
    generated.start(line, backend={"web": BackendSettings(basic_auth=("a:b",))})
    reply = generated.after_waiting(lambda: generated.send(headers={"Authorization": "Basic YTpi"}))
    assert reply.status == 200
    assert reply.headers.count(("cache-control", "private")) == 1


def test_limit_spares_the_files_of_a_page_while_its_server_drains(generated):
    generated.start(
        backend={"web": BackendSettings(page_cookie="P")}, global_lines=("maxconn 20", "nbthread 1")
    )
    generated.ask("set server web/a state drain")
    fill_the_wait(generated, 5)
    statuses = [generated.send(headers={"Cookie": cookie}).result().status for cookie in ("A=b", "P=a") * 5]
    assert statuses == [503, 200] * 5

    def has_rejected_in_the_first_pass():
        statuses.extend(generated.send().result().status for _ in range(5))
        return int(generated.row(WAIT_NAME)["stot"]) < 5 + statuses.count(503)

    eventually(has_rejected_in_the_first_pass)


def test_backends_with_similar_names_have_their_own_limits():
    assert len({has_just_rejected(name) for name in ("a-b", "a_b", "a.b", "a:b", "a_2db")}) == 5


def test_abandoned_wait_logs_no_lua_error(generated):
    generated.start(global_lines=("nbthread 1",))
    generated.crash()

    def is_abandoned_silently():  # a close at the very moment of a poll can still cause the error
        before = generated.log.read_text().count("Lua")
        with generated.connect() as client:
            client.sendall(HANGING)
            eventually(lambda: generated.row("BACKEND")["scur"] == "1")
            generated.ask("show info")
        eventually(lambda: generated.ask("show sess").count(" proto=") == 1)
        return generated.log.read_text().count("Lua") == before

    assert sum(is_abandoned_silently() for _ in range(8)) >= 4


def test_wait_ends_although_haproxy_interrupts_the_script_at_any_point(generated):
    generated.start(global_lines=("tune.lua.forced-yield 2",), wait="300ms")
    generated.crash()
    assert generated.send().result().status == 503


@pytest.mark.parametrize("protocols", ["h2", "'h2,http/1.1'"])
def test_grpc_status_without_a_message_survives_a_wait(generated, protocols):
    start_with_tls(generated, protocols, "h2")

    def call():
        client, connection = generated.connect(), H2Connection()
        connection.initiate_connection()
        head = {":method": "POST", ":scheme": "http", ":authority": "a", ":path": "/missing"}
        connection.send_headers(1, head.items(), end_stream=True)
        client.sendall(connection.data_to_send())
        events = (
            each for data in iter(lambda: client.recv(4096), b"") for each in connection.receive_data(data)
        )
        return next(each for each in events if isinstance(each, ResponseReceived))

    response = generated.after_waiting(lambda: generated.pool.submit(call))
    assert (b"grpc-status", b"5") in response.headers
    assert response.stream_ended


def test_http1_request_waits_for_a_server_that_declines_http2(generated):
    start_with_tls(generated, "h2,http/1.1", "http/1.1")

    def send():
        return generated.send("POST", "/one?q", b"order")

    assert generated.after_waiting(send) == send().result()


def test_other_requests_of_a_listen_section_do_not_wait(user_managed):
    sections = "backend api\n    http-request return status 200\nlisten web\n    bind {bind}\n"
    user_managed.start(
        "http-request deny if { path /denied }",
        "stats uri /stats",
        "use_backend api if { path /api }",
        user_config=USER_CONFIG[: USER_CONFIG.index("frontend")] + sections,
    )
    user_managed.crash()
    reply = user_managed.send()
    user_managed.expect_waiting(1)
    statuses = [user_managed.send(path=path).result().status for path in ("/api", "/stats", "/denied")]
    assert statuses == [200, 200, 403]
    user_managed.applications["a"].start()
    assert reply.result().status == 200


def test_monitor_of_the_operator_fails_while_requests_wait(user_managed):
    monitor = "monitor-uri /up\n    monitor fail if { nbsrv(web) eq 0 }\n    default_backend"
    user_managed.start(user_config=USER_CONFIG.replace("default_backend", monitor))
    user_managed.crash()
    reply = user_managed.send()
    eventually(lambda: user_managed.row("BACKEND")["scur"] == "1")
    assert user_managed.send(path="/up").result().status == 503
    user_managed.applications["a"].start()
    assert reply.result().status == 200


@pytest.mark.needs("root")
def test_request_waits_in_a_chroot(user_managed):
    chroot = f"chroot {user_managed.files.directory}\n    user nobody"
    user_managed.start(user_config=USER_CONFIG.replace("zero-warning", chroot))
    assert user_managed.after_waiting(user_managed.send).status == 200


def test_view_omits_the_listener_and_counts_each_request_once(generated):
    generated.start("timeout server 300ms")
    assert generated.after_waiting(generated.send).status == 200
    assert generated.after_waiting(lambda: generated.send(path="/hang")).status == 504
    eventually(lambda: generated.row("BACKEND")["scur"] == "0")
    view = trio.run(generated.files.haproxy.observer.view)
    assert list(view.servers) == [ServerName("web", "a")]
    counts = {name: (each.responses, each.errors) for name, each in view.backends.items()}
    assert counts == {"web": (2, 1), NO_BACKEND: (0, 0)}
    assert list(trio.run(generated.files.haproxy.runtime.table).addresses) == [ServerName("web", "a")]
