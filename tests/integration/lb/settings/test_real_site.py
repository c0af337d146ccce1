"""lb.toml with real processes: Django's production settings, a take-over, and a TCP service."""

import signal
import socket
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.certificates import issue
from tests.support.load import HTTP_PORT
from tests.support.site import APPLICATION_PORT, TIMEOUT, Site
from tests.support.waiting import eventually

pytestmark = [pytest.mark.haproxy, pytest.mark.system]

SHOP = "shop.example.com"
TCP_PORT = 6379
STRICT_CONFIG = """global
    zero-warning
    stats socket {folder}/a level admin
defaults
    mode http
    timeout connect 5s
    timeout client 50s
    timeout server 50s
    errorfile 503 {folder}/../503.http
frontend old
    bind {address}:9000
"""


@pytest.fixture
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    with Site(tmp_path_factory.mktemp("s")) as running:
        yield running


def exchange(address: str, port: int, headers: str = "") -> bytes:
    with socket.create_connection((address, port), TIMEOUT) as client, client.makefile("rb") as response:
        client.sendall(f"GET / HTTP/1.0\r\nHost: {SHOP}\r\n{headers}\r\n".encode())
        return response.read()


def test_djangos_health_check_reaches_the_application(site: Site, tmp_path: Path) -> None:
    (tmp_path / "shop.pem").write_bytes(issue(SHOP).combined)
    https = f'[lb.https]\ncertificates = "{tmp_path}"\nlisten = ["{{address}}:8443"]\n'
    balancer = site.add_balancer(f'{https}[lb.routes]\n"{SHOP}" = "web"\n')
    site.add_host(env={"HTTPS_HOST": SHOP})

    def gets_200() -> bool:
        return ",L7OK,200," in balancer.ask_haproxy("show stat")

    eventually(gets_200, TIMEOUT, balancer.log)
    routes = f'[lb.routes]\n"admin.example.com" = "web"\n"{SHOP}" = "web"\n'
    balancer.settings.write_text(balancer.fill(https + routes))
    balancer.restart_daemon(signal.SIGTERM)
    eventually(lambda: "route:admin" in balancer.config.read_text(), TIMEOUT, balancer.log)
    assert f"hdr Host {SHOP} " in balancer.config.read_text()
    eventually(gets_200, TIMEOUT, balancer.log)


def test_check_says_nothing_about_a_reload_of_another_settings_file(site: Site) -> None:
    balancer = site.add_balancer()
    staged = balancer.folder / "staged.toml"
    staged.write_text('[lb]\nrole = "other"\n')
    assert "a reload is enough" in balancer.command("check", f"--lb-config={balancer.settings}").stdout
    assert "a reload is enough" not in balancer.command("check", f"--lb-config={staged}").stdout


def test_a_strict_file_is_taken_over_with_a_new_error_page(site: Site, tmp_path: Path) -> None:
    (tmp_path / "503.html").write_text("new page")
    (site.folder / "503.http").write_text("HTTP/1.0 503 Unavailable\r\n\r\nold page")
    settings = f'[lb]\nerror_page_503 = "{tmp_path}/503.html"\nroutes = {{ "{SHOP}" = "empty", "*" = "web" }}'
    balancer = site.add_balancer(settings, {"take-over": True}, config=STRICT_CONFIG)
    site.add_host(application="static")
    eventually(balancer.in_rotation, TIMEOUT, balancer.log)
    assert exchange(balancer.address, HTTP_PORT).endswith(b"new page")
    assert "zero-warning" in balancer.log()


def test_a_start_whose_agent_fails_leaves_the_own_file_alone(site: Site) -> None:
    (site.folder / "503.http").write_text("HTTP/1.0 503 Unavailable\r\n\r\n")
    balancer = site.new_balancer(dict.fromkeys(("listen", "stats-bind", "health-check")))
    balancer.config.write_text(balancer.fill(f"{STRICT_CONFIG}backend web\nbackend api\n"))
    balancer.start('[lb]\nbackends = ["web", "api"]', None)
    site.add_host(flags={"service": f"api={APPLICATION_PORT}"}, application="static")
    good = balancer.config.with_name(".lb.good")
    eventually(lambda: good.exists() and "web-1" in good.read_text(), TIMEOUT, balancer.log)
    balancer.stop_daemon()
    balancer.settings.write_text('[lb]\nbackends = ["web"]')
    balancer.flags["http"] = "198.51.100.5:7374"  # not an address of this host
    assert not balancer.try_start_daemon()
    assert balancer.config.read_text() == good.read_text()


def test_a_deploy_waits_for_the_connections_of_a_tcp_service(site: Site) -> None:
    balancer = site.add_balancer(f'[lb.backend.db]\ntcp_listen = ["{{address}}:{TCP_PORT}"]')
    host = site.add_host(flags={"service": f"db={APPLICATION_PORT}"})
    eventually(balancer.in_rotation, TIMEOUT, balancer.log)
    with socket.create_connection((balancer.address, TCP_PORT), TIMEOUT) as client:
        client.sendall(b"GET / HTTP/1.0\r\n")
        site.add_host(flags={"service": f"db={APPLICATION_PORT}"})
        eventually(lambda: len(balancer.in_rotation()) == 2, TIMEOUT, balancer.log)
        deploy = host.deploy("v2")
        eventually(lambda: len(balancer.in_rotation()) == 1, TIMEOUT, balancer.log)
        assert b"web-2" in exchange(balancer.address, TCP_PORT)
        client.sendall(b"\r\n")
        with client.makefile("rb") as response:
            assert response.read().endswith(b"first")
    assert deploy.wait(TIMEOUT) == 0, host.deploy_log("v2")
    assert len(balancer.in_rotation()) == 2
