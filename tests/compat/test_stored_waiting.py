"""Requests still wait for a server with the last release's template, and with a file that it marked."""

import csv
import shutil
import signal
import socket
from http.client import HTTPResponse
from pathlib import Path

import pytest

from lb.haproxy.config.managed_block import remove_managed_blocks
from tests.support.load import HTTP_PORT
from tests.support.releases import LAST_RELEASE
from tests.support.site import APPLICATION_PORT, STATIC, TIMEOUT, Balancer, Site
from tests.support.waiting import eventually

pytestmark = [pytest.mark.haproxy, pytest.mark.timeout(180)]

FILES = Path(__file__).with_name("files")
WAITING = '[lb]\nwait_for_server = "5m"\n'


def open_connections(balancer: Balancer) -> int:
    frontends = csv.DictReader(balancer.ask_haproxy("show stat -1 1 -1").splitlines())
    return sum(int(row["scur"]) for row in frontends)


def response_after_waiting(site: Site, balancer: Balancer) -> HTTPResponse:
    """Send a request while no server is up, then add a host. Return the response's status and headers."""
    first = site.add_host("first", application=STATIC, address=f"{site.block}.20")
    site.wait_until_idle()
    first.signal_application(signal.SIGKILL)
    eventually(lambda: not balancer.in_rotation(), TIMEOUT, balancer.status)
    with socket.create_connection((balancer.address, HTTP_PORT), TIMEOUT) as client:
        client.sendall(b"GET / HTTP/1.0\r\nHost: shop\r\n\r\n")
        eventually(lambda: open_connections(balancer), TIMEOUT, "the request to wait in HAProxy")
        site.add_host("late", application=STATIC, address=f"{site.block}.21")
        with HTTPResponse(client) as response:
            response.begin()
            assert response.read() == b"late"
    return response


def test_request_waits_with_the_template_of_the_last_release(site):
    balancer = site.add_balancer(
        WAITING, {"template": FILES / f"template-{LAST_RELEASE}.j2", "backend": "web"}
    )
    assert response_after_waiting(site, balancer).status == 200


def test_request_waits_with_the_user_managed_file_of_the_last_release(site):
    stored = FILES / f"marked-{LAST_RELEASE}"
    config = (stored / "haproxy.cfg").read_text()
    local = {
        "/srv/lb": "{folder}",
        "/run/haproxy/admin.sock": "{folder}/a",
        ":8080": f":{APPLICATION_PORT}",
        "10.0.0.100:80": f"{{address}}:{HTTP_PORT}",
        "10.0.0.": f"{site.block}.1",
    }
    for then, now in local.items():
        config = config.replace(then, now)
    balancer = site.new_balancer({"backend": "web"})
    shutil.copy(stored / ".lb.wait.lua", balancer.folder)
    balancer.start(WAITING, config)

    response = response_after_waiting(site, balancer)
    assert (response.status, response.headers["X-Operator"]) == (200, "yes")
    assert remove_managed_blocks(balancer.config.read_bytes()) == remove_managed_blocks(
        balancer.fill(config).encode()
    )
