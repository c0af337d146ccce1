"""The facts of the status agree with what the clients of a real HAProxy have received."""

from collections import Counter

import pytest
import trio

from lb.policy.view import NO_BACKEND
from tests.integration.lb.run_harness import balancing
from tests.integration.lb.user_config_harness import FLAGS, get, write
from tests.support.real_haproxy import HOST, web_servers
from tests.support.waiting import Retry, eventually_async

pytestmark = pytest.mark.haproxy

IN_FRONTEND = (
    "    http-request deny if { path /blocked }\n    http-request redirect location / if { path /old }\n"
)
IN_BACKEND = "    http-request deny deny_status 429 if { path /limited }\n"


def with_rules(text):
    return text.replace("    default_backend", f"{IN_FRONTEND}    default_backend") + IN_BACKEND


@pytest.mark.trio
async def test_responses_are_counted_by_class_and_origin_across_a_reload(site):
    write(site, with_rules)
    async with web_servers("a", delay=0.02) as ports, balancing(site, **FLAGS) as scene:
        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        observer, statuses = scene.balancer._core.target.haproxy.observer, Counter()
        await observer.view()
        for maxconn in (300, 400):
            for path in ["/"] * 4 + ["/limited"] * 3 + ["/blocked"] * 2 + ["/old"]:
                statuses[(await get(site, path)).split()[1]] += 1
            worker = await scene.haproxy.identity()
            write(
                site,
                lambda text, maxconn=maxconn: with_rules(text).replace("maxconn 200", f"maxconn {maxconn}"),
            )
            await eventually_async(lambda worker=worker: observer.last_reading.identity != worker)
            await scene.runs("a")

        assert statuses == {"200": 8, "429": 6, "403": 4, "302": 2}
        async for attempt in Retry():
            with attempt:
                backend, early = map(observer.error_rates.total, ("nodes", NO_BACKEND))
                assert (backend.by_class, backend.denied) == ({"2xx": 8, "3xx": 0, "4xx": 6, "5xx": 0}, 6)
                assert (early.by_class, early.denied) == ({"2xx": 0, "3xx": 2, "4xx": 4, "5xx": 0}, 4)
        async for attempt in Retry():
            with attempt:
                await get(site)
                [server] = (await scene.balancer._control_plane._reporter.read()).servers
                assert server.recent_traffic.response_time >= 0.02


@pytest.mark.trio
async def test_status_says_that_a_tcp_health_check_counts_as_a_4xx_in_a_user_managed_file(site):
    write(site)
    async with web_servers("a") as ports, balancing(site, **FLAGS) as scene:
        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        async for attempt in Retry():
            with attempt:
                await (await trio.open_tcp_stream(HOST, site.port)).aclose()
                status = await scene.balancer._control_plane._reporter.read()
                assert "TCP health check" in status.without_backend.text


@pytest.mark.trio
async def test_tcp_health_check_is_no_response_in_a_generated_file(site):
    """The image's own health check connects to HAProxy without a request."""
    async with web_servers("a") as ports, balancing(site) as scene:
        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        observer = scene.balancer._core.target.haproxy.observer
        await observer.view()
        for _ in range(5):
            async with await trio.open_tcp_stream(HOST, site.port) as client:
                await client.send_eof()
                assert not await client.receive_some()
        async with await trio.open_tcp_stream(HOST, site.port) as client:
            await client.send_all(b"nonsense\r\n\r\n")
            assert await client.receive_some()
        async for attempt in Retry():
            with attempt:
                await observer.view()
                counted = observer.error_rates.total(NO_BACKEND)  # unlike the recent counts, it never expires
                assert (counted.total, counted.client_errors) == (1, 1)
