"""A web site behind a real HAProxy: HTTPS, forwarded headers, and the settings of single backends."""

import http.client
import json
import socket
import ssl
import threading
import tomllib
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import NamedTuple

import pytest
import trio

from gossip.errors import ConfigError
from lb.certificates.thumbprints import acme_thumbprint
from lb.cli import run as gossip_lb
from lb.haproxy.config.pages import MAX_PAGE_BYTES
from tests.integration.lb.run_harness import Balanced, balancing
from tests.support import http_client
from tests.support.certificates import issue, write_like_certbot
from tests.support.real_haproxy import HOST, HAProxySite, free_port
from tests.support.waiting import accepts_connections, eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]

SHOP = "shop.example.com"
CLIENT, PROXY = "127.0.0.9", "127.0.0.10"
FORGED = {"X-Forwarded-For": "192.0.2.7", "X-Forwarded-Proto": "https"}
CHALLENGE = "/.well-known/acme-challenge/"


class Application(BaseHTTPRequestHandler):
    """Returns the forwarded headers. Like Django, /healthz accepts only the application's own host name."""

    def do_GET(self) -> None:
        is_allowed = self.path != "/healthz" or self.headers["Host"] == SHOP
        body = json.dumps([" | ".join(self.headers.get_all(name, ())) for name in FORGED]).encode()
        is_insecure = self.path == "/secure" and self.headers["X-Forwarded-Proto"] != "https"
        self.send_response(301 if is_insecure else 200 if is_allowed else 400)
        self.send_header("X-Server", str(self.server.server_address[1]))
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        pass


@contextmanager
def serving() -> Iterator[int]:
    with ThreadingHTTPServer((HOST, 0), Application) as server:
        server.handle_error = lambda *_: None  # HAProxy resets the connections of its health checks
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()


@pytest.fixture
def application() -> Iterator[int]:
    with serving() as port:
        yield port


class Response(NamedTuple):
    status: int
    headers: http.client.HTTPMessage
    body: bytes
    certificate: bytes | None


def _connect(port: int, host: str, source: str, protocol: str, preamble: bytes = b"") -> socket.socket:
    plain = socket.create_connection(("::1" if source == "::1" else HOST, port), 10, (source, 0))
    plain.sendall(preamble)
    if not protocol:
        return plain
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    context.set_alpn_protocols([protocol])
    return context.wrap_socket(plain, server_hostname=host)


async def get(
    port: int, host: str, path: str = "/", *, tls=False, source=CLIENT, headers=(), preamble=b""
) -> Response:
    def send() -> Response:
        with _connect(port, host, source, "http/1.1" if tls else "", preamble) as connection:
            certificate = connection.getpeercert(binary_form=True) if tls else None
            response = http_client.request(
                (HOST, port), path, {"Host": host, **dict(headers)}, over=connection
            )
            return Response(*response, certificate)

    return await trio.to_thread.run_sync(send)


async def until_status(status: int, *request, **options) -> None:
    async def has_status() -> bool:
        try:
            return (await get(*request, **options)).status == status
        except ConnectionError:  # HAProxy does not listen yet, or a TCP service has no server in rotation yet
            return False

    await eventually_async(has_status)


def settings(text: str) -> dict[str, object]:
    return tomllib.loads(text)["lb"]


async def reload(scene: Balanced, text: str) -> tuple[str, ...]:
    """Apply the settings in `text`, and return the warnings."""
    result = await scene.reload(**settings(text))
    if result.rejected:
        raise ConfigError(result.rejected)
    return result.warnings


async def test_https_from_no_certificate_to_a_renewal(site: HAProxySite, application: int) -> None:
    top, port = site.directory / "letsencrypt", free_port()
    text = f"""
        [lb]
        trusted_proxies = ["{PROXY}"]
        https = {{ certificates = "{top}/live", listen = ["{HOST}:{port}"] }}
    """
    async with balancing(site, **settings(text)) as scene:
        await scene.join_server("a", application)
        await scene.runs("a")
        await until_status(200, site.port, SHOP)

        key = top / "accounts/acme.example/me@example.com/keys/me@example.com.key"
        key.parent.mkdir(parents=True)
        key.write_bytes(issue("account").key)

        async def answers_challenge() -> bool:
            response = await get(site.port, SHOP, f"{CHALLENGE}to-K_3n")
            return response.body.decode() == f"to-K_3n.{acme_thumbprint(key)}"

        await eventually_async(answers_challenge)
        assert b"<b>" not in (await get(site.port, SHOP, f"{CHALLENGE}<b>")).body

        write_like_certbot(top, SHOP, issue(SHOP, "*.blog.example"))
        await until_status(308, site.port, SHOP)
        redirect = await get(site.port, f"{SHOP}:80", "/a?b=%2F")
        assert redirect.headers["Location"] == f"https://{SHOP}:{port}/a?b=%2F"
        statuses = {"a.blog.example": 308, "a.b.blog.example": 200, "blog.example": 200, "new.example": 200}
        assert {host: (await get(site.port, host)).status for host in statuses} == statuses
        assert await answers_challenge()
        with await trio.to_thread.run_sync(_connect, port, SHOP, CLIENT, "h2") as connection:
            assert connection.selected_alpn_protocol() == "h2"

        assert json.loads((await get(port, SHOP, tls=True, headers=FORGED)).body) == [CLIENT, "https"]
        assert json.loads((await get(site.port, "new.example", headers=FORGED)).body) == [CLIENT, "http"]
        assert (await get(site.port, SHOP, headers=FORGED)).status == 308
        proxied = await get(site.port, SHOP, source=PROXY, headers=FORGED)
        assert json.loads(proxied.body) == [f"192.0.2.7, {PROXY}", "https"]

        renewed = issue(SHOP)
        write_like_certbot(top, SHOP, renewed)

        async def serves_renewal() -> bool:
            response = await get(port, SHOP, tls=True)
            assert response.status == 200
            return response.certificate == renewed.der

        await eventually_async(serves_renewal)


async def test_reload_adds_a_backend_and_https_without_a_failed_request(
    site: HAProxySite, application: int
) -> None:
    text = f'[lb.backend.shop]\nhealth_check = "/healthz"\n[lb.routes]\n"{SHOP}" = "shop"\n'
    async with balancing(site, **settings(text)) as scene:
        await scene.join("a", **{"svc.shop": str(application)})
        await scene.join("b", **{"svc.api": str(application)})
        await scene.runs("a")
        await until_status(200, site.port, SHOP)
        assert json.loads((await get(site.port, SHOP)).body) == [CLIENT, "http"]
        behind_proxy = await get(site.port, SHOP, headers=FORGED)
        assert json.loads(behind_proxy.body) == [f"192.0.2.7, {CLIENT}", "https"]

        port, certificates = free_port(), site.directory / "certificates"
        certificates.mkdir()
        (certificates / "api.pem").write_bytes(issue("api.example").combined)
        text += f"""
            "api.example" = "api"
            "{SHOP}/api" = "api"
            [lb.https]
            certificates = "{certificates}"
            listen = ["{HOST}:{port}"]
            [lb.backend.api]
            sticky_cookie = "SRV"
            balance = "leastconn"
            timeout_server = "2m"
            lines = ["http-response set-header X-Backend api"]
        """
        with socket.create_server((HOST, port)), pytest.raises(ConfigError, match=str(port)):
            await reload(scene, text)

        async def has_own_settings() -> bool:
            headers = (await get(port, "api.example", tls=True)).headers
            return headers["X-Backend"] == "api" and headers.get("Set-Cookie", "").startswith("SRV=")

        async def load() -> None:
            while True:
                assert (await get(site.port, SHOP)).status == 200
                assert (await get(site.port, SHOP, "/api")).status == 200
                await trio.sleep(0.01)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(load)
            await reload(scene, text)
            await until_status(308, site.port, "api.example")
            await eventually_async(has_own_settings)
            nursery.cancel_scope.cancel()
        assert (await get(site.port, SHOP)).headers["Set-Cookie"] is None


async def test_reload_during_a_take_over_keeps_the_old_file_until_there_is_a_server(
    site: HAProxySite, application: int
) -> None:
    old = f"""global
        stats socket {site.sockets.admin} level admin
        frontend old
        mode http
        timeout client 5s
        bind {HOST}:{site.port}
        http-request return status 204\n"""
    site.config.write_text(old)
    async with balancing(site, take_over=True) as scene:
        await eventually_async(scene.haproxy.processes)
        await reload(scene, "[lb.backend.web]\nlines = ['http-response set-status 202']")
        await trio.sleep(0.5)
        assert site.config.read_text() == old
        await scene.join_server("a", application)
        await until_status(202, site.port, SHOP)


@pytest.mark.usefixtures("agent_on_loopback")
async def test_check_tries_a_new_health_check_on_the_live_servers(
    site: HAProxySite, application: int, tmp_path: Path, capsys: pytest.CaptureFixture[str]
) -> None:
    async def check(text: str, path: str = "/healthz") -> str:
        (tmp_path / "lb.toml").write_text(f'[lb.backend.web]\nhealth_check = "{path}"\n{text}')
        arguments = [
            *("check", "--lb-config", str(tmp_path / "lb.toml"), "--config-path", str(site.config)),
            *("--master-socket", str(site.sockets.master), "--admin-socket", str(site.sockets.admin)),
            *("--listen", f"{HOST}:{site.port}", "--stats-bind", ""),
        ]
        assert await trio.to_thread.run_sync(partial(gossip_lb, arguments)) == 0
        return capsys.readouterr().out

    async with balancing(site) as scene:
        await scene.join_server("a", application)
        await scene.runs("a")
        warning = "WARN  backend web: all servers fail the health check 'GET /healthz' (no Host header)"
        assert f"{warning} with status 400" in await check("")
        https = f'[lb.https]\ncertificates = "{tmp_path}/none"\nlisten = ["{HOST}:{free_port()}"]'
        output = await check(f'health_check_host = "{SHOP}"\n{https}')
        assert "ok    backend web: 1 of 1 servers pass" in output
        assert "has no certificate yet" in output
        assert "WARN  backend web: the health check 'GET /secure' (no Host header) gets only redirects" in (
            await check("", "/secure")
        )
        assert "1 of 1 servers pass" in await check(https, "/secure")
        assert "which gRPC servers fail" in await check('lines = ["default-server proto h2"]')


async def test_a_new_route_does_not_change_a_working_health_check(
    site: HAProxySite, application: int
) -> None:
    text = f'[lb]\nhealth_check = "/healthz"\n[lb.routes]\n"{SHOP}" = "shop"\n'
    async with balancing(site, **settings(text)) as scene:
        await scene.join("a", **{"svc.shop": str(application)})
        await scene.runs("a")
        routes = '[lb.routes]\n"admin.example.com" = "shop"\n"api.example.com" = "api"'
        (warning,) = await reload(scene, text.replace("[lb.routes]", routes))
        assert f"keeps 'Host: {SHOP}'" in warning
        await until_status(200, site.port, "admin.example.com")
        assert "Host admin.example.com" not in site.config.read_text()


async def test_pages_are_served_as_written_and_outlive_their_files(
    site: HAProxySite, application: int
) -> None:
    page, error_page = site.directory / "it's #1.html", site.directory / "503.json"
    content = "<p style=\"width: 100%\">%[src] ${HOME} \\n 'é' # route:\n</p>\n".encode().ljust(
        MAX_PAGE_BYTES, b" "
    )
    page.write_bytes(content)
    error_page.write_text('{"error": "none"}')
    text = f"""[lb]
        error_page_503 = "{error_page}"
        routes = {{ "{SHOP}" = "shop", "*.example.com" = "web" }}
        backend.shop.maintenance_page = "{page}"
    """
    async with balancing(site, **settings(text)) as scene:
        await scene.join("a", **{"svc.shop": str(application)})
        await until_status(200, site.port, SHOP)
        empty = await get(site.port, "www.example.com")
        assert (empty.status, empty.body) == (503, error_page.read_bytes())
        assert empty.headers.get_content_type() == "application/json"

        in_maintenance = f"{text}backend.shop.maintenance = true\n"
        await reload(scene, in_maintenance)
        await until_status(503, site.port, SHOP)
        assert (await get(site.port, SHOP)).body == content

        page.write_bytes(content + b"!")
        (warning,) = await reload(scene, in_maintenance)
        assert f"can serve at most {MAX_PAGE_BYTES}" in warning
        page.unlink()
        (warning,) = await reload(
            scene, f'{in_maintenance}backend.web.lines = ["http-request return status 204"]'
        )
        assert "the previous page is still served" in warning
        await until_status(204, site.port, "www.example.com")
        assert (await get(site.port, SHOP)).body == content

        await reload(scene, text)
        await until_status(200, site.port, SHOP)
        with pytest.raises(ConfigError, match="cannot read maintenance_page"):
            await reload(scene, in_maintenance)


async def test_a_reload_adds_and_removes_a_tcp_service_and_the_proxy_protocol(
    site: HAProxySite, application: int
) -> None:
    tcp, https, certificates = free_port(), free_port(), site.directory / "certificates"
    certificates.mkdir()
    (certificates / "shop.pem").write_bytes(issue(SHOP).combined)
    text = f"""[lb]
        health_check = "/"
        health_check_interval = "1s"
        proxy_protocol_from = ["{PROXY}"]
        https = {{ certificates = "{certificates}", listen = ["{HOST}:{https}"], redirect = false }}
    """
    async with balancing(site) as scene:
        await scene.join("a", **{"svc.web": str(application), "svc.db": str(application)})
        await until_status(200, site.port, SHOP)
        await reload(scene, f'{text}backend.db.tcp_listen = ["{HOST}:{tcp}"]')
        await until_status(200, tcp, SHOP)
        assert json.loads((await get(tcp, SHOP)).body) == ["", ""]  # HAProxy has not touched the bytes

        header = b"PROXY TCP4 192.0.2.1 192.0.2.2 1 443\r\n"
        for port, scheme in ((site.port, "http"), (https, "https")):
            proxied = await get(port, SHOP, tls=port == https, source=PROXY, preamble=header)
            assert json.loads(proxied.body) == ["192.0.2.1", scheme]
            assert json.loads((await get(port, SHOP, tls=port == https)).body) == [CLIENT, scheme]
        assert (await get(site.port, SHOP, preamble=header)).status == 400

        await reload(scene, text)
        await eventually_async(lambda: not accepts_connections(HOST, tcp))
        assert site.config.read_text().count("option httpchk") == 1


async def test_sticky_sessions_need_no_reload_and_keep_a_shared_cookie(
    site: HAProxySite, application: int
) -> None:
    text = '[lb]\nroutes = { "*" = "web", "/api" = "api" }\nhaproxy.sticky_cookie = "SRV"'

    async def servers_for(cookies: str, path: str = "/") -> set[str]:
        responses = [await get(site.port, SHOP, path, headers={"Cookie": cookies}) for _ in range(4)]
        return {response.headers["X-Server"] for response in responses}

    async def cookie_of(port: int, path: str) -> str:
        responses = []

        async def reaches_server() -> bool:
            responses.append(await get(site.port, SHOP, path))
            return responses[-1].headers["X-Server"] == str(port)

        await eventually_async(reaches_server)
        return responses[-1].headers["Set-Cookie"].partition(";")[0]

    async with balancing(site, **settings(text)) as scene:
        await scene.join("a", **dict.fromkeys(("svc.web", "svc.api"), str(application)))
        await scene.runs("a", "a")
        worker = (await scene.haproxy.processes()).worker
        with serving() as second:
            await scene.join("b", **dict.fromkeys(("svc.web", "svc.api"), str(second)))
            web = await cookie_of(second, "/")
            api = await cookie_of(application, "/api")
            await cookie_of(second, "/api")
            assert await servers_for(f"{web}; {api}") == {str(second)}
            assert await servers_for(f"{web}; {api}", "/api") == {str(application)}
            assert len(await servers_for("SRV=b")) == 2  # a server's name is not a valid value
            assert await servers_for(web.replace("SRV_web", "SRV")) == {str(second)}  # by a single backend
            assert await servers_for(f"SRV=a; {web}") == {str(second)}
            assert (await scene.haproxy.processes()).worker == worker


@pytest.mark.needs("ipv6")
async def test_a_port_includes_ipv6_unless_another_program_has_it(
    site: HAProxySite, application: int
) -> None:
    taken = free_port("0.0.0.0")
    listen = (f":{site.port}", f":{taken}")
    with socket.create_server(("::1", taken), family=socket.AF_INET6):
        async with balancing(site, listen=listen) as scene:
            await scene.join_server("a", application)
            await until_status(200, taken, SHOP)
            assert json.loads((await get(site.port, SHOP, source="::1")).body) == ["::1", "http"]
            (warning,) = await reload(scene, f"[lb]\nlisten = {list(listen)}")
            assert warning.startswith(f"port {taken} serves only IPv4, because another program listens")
    # The existing haproxy.cfg now has an address that HAProxy cannot bind.
    with socket.create_server(("::1", site.port), family=socket.AF_INET6):
        async with balancing(site, listen=listen):
            assert f"[::]:{site.port}" not in site.config.read_text()
            await until_status(200, site.port, SHOP)
