"""Without `wait_for_server`, requests wait through a short outage, and fail at once in a long outage."""

import re
import socket
from contextlib import contextmanager

import pytest
import trio
from msgspec.structs import replace

from lb.haproxy.api.client import HAProxy
from lb.haproxy.api.show_servers import COLUMNS
from lb.haproxy.backend.waiting.plan import MAX_DEFAULT_WAIT
from lb.haproxy.backend.waiting.script import COPY_NAME, CUT_OFF_SLOTS, GIVEN_UP_SLOTS, LISTENER_SLOTS
from lb.haproxy.config.parser import WAIT_NAME
from lb.haproxy.process.master_process import version_of
from lb.haproxy.render.backend_settings import BackendSettings
from lb.policy.plan import DEFAULT_WAIT
from lb.policy.traffic.busy import MAX_UNREACHABLE_TIME
from tests.integration.lb.haproxy.waiting_site import WaitingSite
from tests.support.waiting import TIMEOUT, eventually

pytestmark = pytest.mark.haproxy

WINDOW = f"OUTAGE_POLL_MS = {DEFAULT_WAIT * 1000},"
CUT_OFF_WINDOW = f"CUT_OFF_WAIT_MS = {MAX_UNREACHABLE_TIME * 1000:.0f} "
PAUSE = "core.msleep(OUTAGE_POLL_MS)"
TIMED_OUT, REFUSED = "7", "8"
"""L4TOUT and L4CON, as the state file writes them."""
POLLED = "the script has polled all backends"


@pytest.fixture(params=["generated", "released template"])
def site(request, tmp_path_factory):
    with WaitingSite(tmp_path_factory.mktemp("w"), request.param) as site:
        yield site


def start(site, *, outage_ms=None, **arguments):
    """Start `site` without the setting. `outage_ms` is the time after which an outage counts as long."""
    assert WINDOW in site.script
    if outage_ms is not None:
        site.script = site.script.replace(WINDOW, f"OUTAGE_POLL_MS = {outage_ms},")
    # Requests wait only once the script has seen a usable server.
    site.script = site.script.replace(PAUSE, f'core.Warning("{POLLED}") {PAUSE}')
    site.start(wait="", **arguments)
    eventually(lambda: POLLED in site.log.read_text(), what=site.log.read_text)


def set_constant(site, name, value):
    site.script, count = re.subn(rf"local {name} = \d+", f"local {name} = {value:.0f}", site.script)
    assert count == 1


def report_cut_off(site, slots=CUT_OFF_SLOTS):
    trio.run(HAProxy(site.files.sockets).runtime.set_listener_slots, ["web"], slots)


def expect_report_to_be_read(site):
    eventually(lambda: site.row(WAIT_NAME)["slim"] == str(LISTENER_SLOTS))


def expect_two_polls(site):
    """Wait until the script has polled the backends twice. A waiting request polls more often."""
    polls = site.log.read_text().count(POLLED)
    eventually(lambda: site.log.read_text().count(POLLED) >= polls + 2)


def store_outage(site, age, check_status=REFUSED):
    """Write the state file, which says that the server `a` has been DOWN for `age` seconds."""
    version, _, *rows = site.ask("show servers state web").splitlines()
    fields = next(row.split() for row in rows if row.split()[3] == "a")
    fields[COLUMNS.index("srv_time_since_last_change")] = str(int(age))
    fields[COLUMNS.index("srv_check_status")] = check_status
    site.files.sockets.state_file.write_text(f"{version}\n{' '.join(fields)}\n")


@contextmanager
def silent_server(site):
    """Let attempts to connect to the server `a` time out, by filling its listen queue."""
    site.ask("disable health web/a")
    address = site.address[0], site.applications["a"].port
    with socket.create_server(address, backlog=0), socket.create_connection(address, TIMEOUT):
        yield


def expect_down(site):
    eventually(lambda: site.row("BACKEND")["status"] == "DOWN", what=site.log.read_text)


@pytest.mark.parametrize("is_noticed", [True, False])
def test_post_outlasts_a_restart_and_runs_once(site, is_noticed):
    start(site)
    site.crash(is_noticed=is_noticed)
    pending = site.send("POST", "/order", b"1")
    eventually(lambda: site.row("FRONTEND", WAIT_NAME)["scur"] != "0")
    site.applications["a"].start()
    assert pending.result().status == 200
    assert site.applications["a"].paths == ["/order"]


@pytest.mark.parametrize("site", ["generated"], indirect=True)
def test_request_waits_in_a_site_with_many_backends(site):
    """Each backend adds rules to the listener, and HAProxy 3.2 or later pauses after 50 rules."""
    backends = ("web", *(f"web{number}" for number in range(30)))
    site.files.plan_config = replace(site.files.plan_config, backends=backends)
    start(site)
    assert site.after_waiting(site.send).status == 200


@pytest.mark.parametrize("site", ["generated"], indirect=True)
def test_request_does_not_wait_if_other_clients_need_the_remaining_connections(site):
    start(site, outage_ms=TIMEOUT * 2000, global_lines=("maxconn 40",))
    for _ in range(30):
        site.connect()
    eventually(lambda: "CurrConns: 30\n" in site.ask("show info"))
    site.crash()
    assert site.send().result().status == 503
    assert site.row(WAIT_NAME)["stot"] == "0"


def test_long_outage_ends_the_waits_and_shows_the_backend_as_down(site):
    start(site, outage_ms=1000)
    site.crash()
    assert site.send().result().status == 503
    expect_down(site)
    arrivals = site.row(WAIT_NAME)["stot"]
    assert site.send().result().status == 503
    assert site.row(WAIT_NAME)["stot"] == arrivals


@pytest.mark.parametrize(("slots", "wait_ms"), [(CUT_OFF_SLOTS, 0), (GIVEN_UP_SLOTS, TIMEOUT * 2000)])
def test_outage_of_unreachable_servers_has_its_own_time_until_they_recover(site, slots, wait_ms):
    assert CUT_OFF_WINDOW in site.script
    set_constant(site, "CUT_OFF_WAIT_MS", wait_ms)
    set_constant(site, "LATE_CHECKS_MS", 0)
    set_constant(site, "REPORT_MS", 0)
    start(site, outage_ms=TIMEOUT * 2000)
    site.crash()

    def is_down_after_report():
        report_cut_off(site, slots)
        return site.row("BACKEND")["status"] == "DOWN"

    eventually(is_down_after_report, what=site.log.read_text)
    expect_report_to_be_read(site)
    site.applications["a"].start()
    eventually(lambda: site.row(WAIT_NAME)["status"] != "MAINT")
    assert site.after_waiting(site.send).status == 200


def test_backend_with_unreachable_servers_goes_down_later_from_haproxy_3(site):
    """Without the default wait, such servers stay UP about 8 s longer than with HAProxy 2.6."""
    set_constant(site, "CUT_OFF_WAIT_MS", 0)
    for name in ("LATE_CHECKS_MS", "REPORT_MS"):
        set_constant(site, name, TIMEOUT * 2000)
    start(site, outage_ms=TIMEOUT * 2000)
    report_cut_off(site)
    expect_report_to_be_read(site)
    site.crash()
    if version_of("haproxy") < (3, 0):
        expect_down(site)
        return
    expect_two_polls(site)
    assert site.row("BACKEND")["status"] == "UP"


def start_with_full_listener(site, *, is_cut_off=True, room=0, **arguments):
    """Start `site` with a listener that has `room` for only that many requests."""
    assert f"MAX_DEFAULT_WAIT_MS = {MAX_DEFAULT_WAIT * 1000:.0f} " in site.script
    set_constant(site, "MAX_DEFAULT_WAIT_MS", arguments.pop("deadline_ms", TIMEOUT * 2000))
    for name in ("MAX_PER_BACKEND", "MAX_BEFORE_OVERFLOW"):
        set_constant(site, name, room)
    for name in ("REPORT_MS", "CUT_OFF_WAIT_MS"):
        set_constant(site, name, TIMEOUT * 2000)
    start(site, outage_ms=TIMEOUT * 2000, **arguments)
    if is_cut_off:
        report_cut_off(site)
        expect_report_to_be_read(site)


@pytest.mark.parametrize("is_noticed", [True, False])
def test_request_to_unreachable_servers_waits_although_the_listener_is_full(site, is_noticed):
    start_with_full_listener(site)
    site.crash(is_noticed=is_noticed)
    pending = site.send("POST", "/order", b"1")
    eventually(lambda: site.row("BACKEND")["scur"] != "0" and site.row("a")["status"] == "DOWN")
    site.applications["a"].start()
    assert pending.result().status == 200
    assert site.applications["a"].paths == ["/order"]
    assert "x-gossip-wait" not in str(site.applications["a"].requests).lower()


@pytest.mark.parametrize("check_status", [TIMED_OUT, REFUSED])
def test_request_beyond_the_listener_outlasts_a_reload_while_the_hosts_are_silent(site, check_status):
    start_with_full_listener(site)
    site.crash()
    pending = site.send()
    eventually(lambda: site.row("BACKEND")["scur"] == "1")
    store_outage(site, 0, check_status)
    if check_status == REFUSED:
        site.reload(["a"])
        assert pending.result().status == 503
        return
    # A real listener has room for the few requests that reach a new worker before the script's first poll.
    set_constant(site, "MAX_PER_BACKEND", 1)
    script = site.script.replace(PAUSE, f"MAX_PER_BACKEND = 0 {PAUSE}")
    (site.files.directory / COPY_NAME).write_text(script)
    with silent_server(site):  # the new worker's first check must not replace the stored status
        site.reload(["a"])
        eventually(lambda: site.row("FRONTEND", WAIT_NAME).get("scur") in ("1", "2"))  # 2 before that poll
    site.applications["a"].start()
    assert pending.result().status == 200


def test_client_without_the_password_does_not_wait_for_unreachable_servers(site):
    start_with_full_listener(site, backend={"web": BackendSettings(basic_auth=("ann:sesame",))})
    site.crash()
    assert site.send().result().status == 401


@pytest.mark.parametrize("room", [0, 1], ids=["overflow", "listener"])
def test_request_to_unreachable_servers_keeps_waiting_while_new_requests_fail(site, room):
    start_with_full_listener(site, room=room)
    site.crash()
    pending = site.send()
    eventually(lambda: site.row("BACKEND")["scur"] == "1")
    if room:
        site.expect_waiting(1)
    site.ask(f"set server web/{WAIT_NAME} state maint")  # as the script does in a long outage
    assert site.send().result().status == 503
    expect_two_polls(site)
    site.applications["a"].start()
    assert pending.result().status == 200


@pytest.mark.parametrize("arguments", [{"is_cut_off": False}, {"deadline_ms": 200}], ids=str)
def test_full_listener_rejects_in_other_outages_and_at_the_deadline(site, arguments):
    start_with_full_listener(site, **arguments)
    site.crash()
    assert site.send().result().status == 503


def test_request_whose_time_in_the_listener_has_ended_fails_alone_and_does_not_wait_again(site, monkeypatch):
    monkeypatch.setattr("lb.haproxy.backend.waiting.plan.MAX_DEFAULT_WAIT", 0.2)
    start_with_full_listener(site, room=1)
    site.crash()
    assert site.send().result().status == 503
    # This variable would let the backend reject the new requests of the next 100 ms.
    assert "not found" in site.ask("get var proc.lb_rejected_web")


def test_backend_that_has_never_had_a_server_does_not_wait(site):
    start(site, servers=())
    expect_down(site)
    assert site.send().result().status == 503


def test_reload_does_not_restart_the_wait_but_a_recovery_does(site):
    start(site, servers=())
    site.reload()
    expect_down(site)
    application = site.add_application("a")
    site.ask(f"add server web/a {site.address[0]}:{application.port} check inter 100ms rise 1")
    site.ask("enable health web/a; enable server web/a")
    eventually(lambda: site.row(WAIT_NAME)["status"] != "MAINT")
    assert site.after_waiting(site.send).status == 200


@pytest.mark.parametrize(("age", "is_recent"), [(0, True), (TIMEOUT * 3, False)])
def test_reload_continues_the_wait_of_a_recent_outage(site, age, is_recent):
    start(site, outage_ms=TIMEOUT * 2000)
    site.crash()
    store_outage(site, age)
    site.reload(["a"])
    if not is_recent:
        expect_down(site)
        return
    pending = site.send()
    site.expect_waiting(1)
    site.applications["a"].start()
    assert pending.result().status == 200


def test_script_lets_haproxy_delete_a_configured_server(site):
    start(site, servers=("a", "b"))
    site.ask("set server web/a state maint")
    eventually(lambda: "deleted" in site.ask("del server web/a"), what=lambda: site.ask("del server web/a"))


def test_old_worker_keeps_its_way_to_the_new_worker(site):
    start(site, outage_ms=1000)
    client = site.connect()
    client.sendall(b"GET / HTTP/1.1\r\nHost: a\r\n\r\n")
    assert client.recv(65536).startswith(b"HTTP/1.1 200")
    site.reload(["b"])
    site.applications["a"].stop()
    client.sendall(b"GET /later HTTP/1.1\r\nHost: a\r\n\r\n")
    assert client.recv(65536).startswith(b"HTTP/1.1 200")
    assert site.applications["b"].paths == ["/later"]


def test_half_closing_client_is_served(site):
    start(site)
    if version_of("haproxy") >= (3, 3):
        pytest.skip("from HAProxy 3.3, abortonclose is HAProxy's own default")
    for _ in range(20):
        client = site.connect()
        client.sendall(b"GET / HTTP/1.0\r\n\r\n")
        client.shutdown(socket.SHUT_WR)
        assert client.recv(65536).split()[1] == b"200"


def test_setting_outlasts_the_default_of_a_long_outage(site):
    site.script = site.script.replace(WINDOW, "OUTAGE_POLL_MS = 0,")
    site.start(servers=())
    pending = site.send()
    site.expect_waiting(1)
    site.reload(["a"])
    assert pending.result().status == 200


@pytest.mark.parametrize("site", ["generated"], indirect=True)
def test_haproxy_closes_an_idle_connection_to_a_server_first(site):
    """An application that closed the connection first could lose a POST that is already under way."""
    start(site)
    header, row = site.ask("show servers conn web").splitlines()[:2]
    assert dict(zip(header.split()[1:], row.split(), strict=False))["purge_delay"] == "100"
