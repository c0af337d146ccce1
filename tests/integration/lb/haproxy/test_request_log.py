"""HAProxy skips the log line of a request only if no target would receive that line."""

import socket

import pytest
import trio
from msgspec.structs import replace

from lb.haproxy.render.backend_settings import BackendSettings
from lb.haproxy.render.renderer import Renderer
from tests.integration.lb.haproxy.custom_config import Client
from tests.support.real_haproxy import HOST, HAProxySite, web_servers
from tests.support.waiting import TIMEOUT, eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]

SKIPS = b"option dontlog-normal"


@pytest.mark.parametrize("setting", ["log", "global_lines", "defaults_lines"])
async def test_a_log_target_of_the_operator_receives_successful_requests(site: HAProxySite, setting):
    with trio.socket.socket(type=socket.SOCK_DGRAM) as syslog:
        await syslog.bind((HOST, 0))
        target = f"{HOST}:{syslog.getsockname()[1]} local0"
        value = target if setting == "log" else (f"log {target}",)
        site.renderer = Renderer(replace(site.render_config, **{setting: value}))
        async with web_servers("a") as ports, site.running(site.content(ports)):
            assert await Client(site).get() == "a"
            with trio.fail_after(TIMEOUT):
                while b'"GET /' not in await syslog.recv(4096):
                    pass


async def test_requests_are_not_formatted_unless_a_backend_raises_their_level(site: HAProxySite):
    assert SKIPS in site.content({})
    raised = BackendSettings(lines=("http-request set-log-level notice",))
    site.renderer = Renderer(replace(site.render_config, backend={"web": raised}))
    assert SKIPS not in site.content({})


async def test_gossip_lb_logs_or_counts_each_failed_request(site: HAProxySite, caplog, monkeypatch):
    monkeypatch.setattr("lb.haproxy.process.supervisor.PERIOD", 0.5)

    async def has_left_out_lines():
        for _ in range(10):
            async with await trio.open_tcp_stream(HOST, site.port) as client:
                await client.send_all(b"GET /a?b HTTP/1.1\r\nHost: shop.example:80\r\n\r\n")
                await client.receive_some()
        return "more requests failed" in caplog.messages

    async with site.running(site.content({})):
        await eventually_async(has_left_out_lines)
    first = next(record for record in caplog.records if record.msg == "request failed")
    assert (first.status, first.host, first.path, first.server) == ("503", "shop.example", "/a", "-")
