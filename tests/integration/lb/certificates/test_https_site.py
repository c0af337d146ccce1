"""What a client that verifies certificates gets from a real HAProxy, while the files change."""

import http.client
import json
import socket
import ssl
from functools import partial

import pytest
import trio
from cryptography.hazmat.primitives.asymmetric import rsa

from lb.cli import run as gossip_lb
from tests.integration.lb.certificates.harness import started
from tests.integration.lb.run_harness import balancing
from tests.support.certificates import Issued, client_context, issue, write_like_certbot
from tests.support.http_client import request
from tests.support.real_haproxy import HOST, HAProxySite, free_port
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]

SHOP = "shop.example.com"


def _connect(port: int, host: str | None) -> ssl.SSLSocket:
    context = client_context()
    context.check_hostname = host is not None
    return context.wrap_socket(socket.create_connection((HOST, port), 20), server_hostname=host)


async def is_served(port: int, host: str | None, issued: Issued) -> bool:
    """Return whether a client gets `issued` and can verify it. Without `host`, the client sends no SNI."""
    with await trio.to_thread.run_sync(_connect, port, host) as connection:
        return connection.getpeercert(binary_form=True) == issued.der


def response_headers(port: int) -> http.client.HTTPMessage:
    return request((SHOP, 80), over=_connect(port, SHOP)).headers


async def test_each_host_gets_its_best_certificate(site: HAProxySite, tmp_path) -> None:
    rsa_key = rsa.generate_private_key(65537, 2048)
    files = {
        "a-expired": issue("*.example.com", "a.example.org", "example.org", days=(-9, -1)),
        "a-placeholder": issue(SHOP, "b.example.net", "other", days=(-1, 3650), issuer=None),
        "b-shop": issue(SHOP, key=rsa_key),
        "c-wildcard": issue("*.example.org", key=rsa_key),
        "d-sooner": issue("b.example.net", "c.example.net", days=(-1, 30)),
        "e-later": issue("b.example.net", days=(-1, 100)),
    }
    for name, issued in files.items():
        (tmp_path / f"{name}.pem").write_bytes(issued.combined)
    crt_list = started(site.directory, source=tmp_path).published.crt_list
    bind = f"bind {HOST}:{site.port}"
    expected = {
        SHOP: "b-shop",
        "a.example.org": "c-wildcard",
        "b.example.net": "e-later",
        "c.example.net": "d-sooner",
        None: "b-shop",
    }
    async with site.running(
        site.content({}).replace(bind.encode(), f"{bind} ssl crt-list {crt_list}".encode())
    ):
        for host, name in expected.items():
            assert await is_served(site.port, host, files[name]), host


async def test_site_keeps_its_certificate_and_status_describes_it(site: HAProxySite, capsys) -> None:
    top, port = site.directory / "letsencrypt", free_port()
    old, new = issue(SHOP, days=(-80, 2.5)), issue(SHOP, days=(-1, 88.5))
    write_like_certbot(top, SHOP, old)

    async def command(*words: str) -> str:
        await trio.to_thread.run_sync(gossip_lb, [*words, "--config-path", str(site.config)])
        return capsys.readouterr().out

    async def status_says(days: int, *problems: str) -> bool:
        report = json.loads(await command("status", "--format", "json") or "{}").get("certificates")
        if not report or len(report["problems"]) != len(problems):
            return False
        assert all(part in text for part, text in zip(problems, report["problems"], strict=True))
        return [each["days_left"] for each in report["certificates"]] == [days]

    https = {"certificates": f"{top}/live", "listen": [f"{HOST}:{port}"], "hsts_max_age": "1d"}
    async with balancing(site, https=https):
        await eventually_async(partial(status_says, 2))
        assert await is_served(port, SHOP, old)
        headers = await trio.to_thread.run_sync(response_headers, port)
        assert headers["Strict-Transport-Security"] == "max-age=86400"

        top.rename(site.directory / "elsewhere")
        await eventually_async(partial(status_says, 2, "the previous certificate stays in use"))
        assert await is_served(port, SHOP, old)

        await command("freeze")
        write_like_certbot(top, SHOP, new)
        await eventually_async(partial(status_says, 2))  # without the problem, so the new files were read
        assert await is_served(port, SHOP, old)

        await command("unfreeze")
        await eventually_async(partial(status_says, 88))
        await eventually_async(partial(is_served, port, SHOP, new))
