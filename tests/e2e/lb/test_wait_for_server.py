"""With `wait_for_server`, a real HAProxy holds requests while their backend has no server."""

import signal
import socket
import sys
from contextlib import ExitStack
from select import select

import pytest

from lb.haproxy.backend.waiting.script import COPY_NAME
from tests.integration.lb.cli.cli_runner import DETECTS_FAILURES
from tests.support.load import HTTP_PORT, Http, Traffic
from tests.support.site import APPLICATION_PORT, STATIC, TIMEOUT
from tests.support.waiting import accepts_connections, eventually

pytestmark = [pytest.mark.haproxy, pytest.mark.system]

SESSIONS, RETRIES = 4, 15  # columns of `show stat`
WAITING = '[lb]\nwait_for_server = "5m"\n'
USER_CONFIG = """global
    stats socket {folder}/a level admin
defaults
    mode http
    timeout connect 5s
    timeout client 1s
    timeout server 50s
frontend site
    bind {address}:8080
    default_backend web
backend web
"""


def send(balancer, path="/"):
    """Send a request, and return the connection."""
    client = socket.create_connection((balancer.address, HTTP_PORT), TIMEOUT)
    client.sendall(f"GET {path} HTTP/1.0\r\nHost: shop\r\n\r\n".encode())
    return client


def status_of(client):
    with client, client.makefile("rb") as response:
        return int(response.read().split()[1])


def backend_row(balancer, backend):
    rows = (row.split(",") for row in balancer.ask_haproxy("show stat -1 2 -1").splitlines())
    return next(row for row in rows if row[0] == backend)


def requests_in(balancer, backend):
    return int(backend_row(balancer, backend)[SESSIONS])


@pytest.mark.parametrize("config", [None, USER_CONFIG], ids=["generated file", "user-managed file"])
def test_a_request_waits_for_a_server_that_joins_later(site, config):
    balancer = site.add_balancer(WAITING, {"backend": "web"}, config=config)
    first = site.add_host(application=STATIC)
    site.wait_until_idle()
    first.signal_application(signal.SIGKILL)
    eventually(lambda: not balancer.in_rotation())
    client = send(balancer)
    eventually(lambda: requests_in(balancer, "web") == 1)
    site.add_host(application=STATIC)
    assert status_of(client) == 200


def test_timeout_maintenance_and_off_answer_503_and_waiting_needs_no_gossip_lb(site):
    routes = '[lb.routes]\n"/short" = "short"\n"/off" = "off"\n"/closed" = "closed"\n"*" = "web"\n'
    tables = {
        "short": 'wait_for_server = "200ms"',
        "off": 'wait_for_server = "off"',
        "closed": "maintenance = true",
    }
    balancer = site.add_balancer(
        WAITING + routes + "".join(f"[lb.backend.{name}]\n{line}\n" for name, line in tables.items())
    )
    host = site.add_host(application=STATIC)
    site.wait_until_idle()
    balancer.kill_daemon()
    host.signal_application(signal.SIGKILL)
    eventually(lambda: not balancer.in_rotation())
    client = send(balancer)
    assert [status_of(send(balancer, f"/{name}")) for name in tables] == [503] * 3
    host.serve(sys.executable, "-m", "http.server", "-b", host.address, str(APPLICATION_PORT))
    assert status_of(client) == 200


def test_waiting_requests_leave_half_of_the_connections_to_other_backends(site):
    """Each waiting request has two connections."""
    routes = '[lb.routes]\n"/dead" = "dead"\n"*" = "web"\n'
    balancer = site.add_balancer(f'{WAITING}{routes}[lb.haproxy]\nglobal_lines = ["maxconn 40"]\n')
    site.add_host(application=STATIC)
    site.wait_until_idle()
    with ExitStack() as clients:
        # The requests can reach the listener in any order.
        sent = [clients.enter_context(send(balancer, "/dead")) for _ in range(11)]
        answered, _, _ = select(sent, [], [], TIMEOUT)
        assert list(map(status_of, answered)) == [503]
        eventually(lambda: requests_in(balancer, "dead") == 10)
        assert status_of(send(balancer)) == 200


def test_a_restart_of_the_only_host_fails_no_request(site):
    site.add_balancer(WAITING)
    host = site.add_host(application=STATIC)
    site.wait_until_idle()
    with site.load([Traffic("GET", 20, Http())], max_stall=30) as load:  # requests wait for the restart
        eventually(lambda: load.exchanges)
        host.stop_daemon()
        host.signal_application(signal.SIGKILL)
        host.server.wait(TIMEOUT)
        host.start(STATIC)
        site.wait_until_idle()
    assert load.problems == {}


def test_a_request_waits_until_the_application_of_a_returning_member_listens(site):
    balancer = site.add_balancer(WAITING, DETECTS_FAILURES)
    first, second = site.add_hosts(2, DETECTS_FAILURES, application=STATIC)
    site.wait_until_idle()
    first.kill()
    eventually(lambda: balancer.servers()["web-1"] == "MAINT")
    second.signal_application(signal.SIGKILL)
    eventually(lambda: not balancer.in_rotation())
    clients = [send(balancer) for _ in range(5)]
    eventually(lambda: requests_in(balancer, "web") == 5)
    first.start_daemon()
    eventually(lambda: balancer.servers()["web-1"].startswith("DOWN"))
    first.serve(sys.executable, "-m", "http.server", "-b", first.address, str(APPLICATION_PORT))
    assert list(map(status_of, clients)) == [200] * 5
    assert backend_row(balancer, "web")[RETRIES] == "0"


def test_a_start_restores_a_deleted_script(site):
    balancer = site.add_balancer(WAITING)
    # If gossip-lb were killed before it has recorded its HAProxy, that process would outlive the test.
    eventually(lambda: "haproxy supervised" in balancer.log())
    balancer.kill_daemon()
    balancer.kill_haproxy()
    (balancer.folder / COPY_NAME).unlink()
    balancer.start_daemon()
    eventually(lambda: accepts_connections(balancer.address, HTTP_PORT))


def test_check_writes_no_script_and_names_an_haproxy_without_lua(site):
    balancer = site.add_balancer('[lb]\nwait_for_server = "off"\n')
    # gossip-lb can be ready before HAProxy's master responds.
    eventually(lambda: "worker" in balancer.ask_haproxy("show proc", "m"))
    balancer.settings.write_text(WAITING)
    words = ["check", f"--lb-config={balancer.settings}", f"--listen={balancer.address}:{HTTP_PORT}"]
    words += ["--stats-bind=", f"--master-socket={balancer.folder}/m", f"--admin-socket={balancer.folder}/a"]
    done = balancer.command(*words)
    assert done.returncode == 0, done.stdout
    assert not (balancer.folder / COPY_NAME).exists()
    without_lua = (
        """sh -c 'sed "s/feature(LUA)/feature(NONE)/" "$0" >without-lua; haproxy -c -f without-lua' {file}"""
    )
    done = balancer.command(*words, f"--validate-command={without_lua}")
    assert done.returncode != 0
    assert "wait_for_server needs an HAProxy with Lua" in done.stdout + done.stderr
