"""With several backends, a member's tags select the backends in which it serves."""

import pytest
import trio

from lb.cli import run as gossip_lb
from tests.integration.lb.run_harness import balancing
from tests.support.real_haproxy import HAProxySite
from tests.support.waiting import Retry, eventually_async

pytestmark = pytest.mark.haproxy


@pytest.mark.trio
async def test_a_member_whose_tag_names_no_backend_is_listed_in_the_status(
    site: HAProxySite, capsys: pytest.CaptureFixture[str]
) -> None:
    async def status() -> str:
        await trio.to_thread.run_sync(gossip_lb, ["status", f"--config-path={site.config}"])
        return " ".join(capsys.readouterr().out.split())

    async with balancing(site, backends=("web", "api"), backend_tag="pool") as scene:
        await scene.join("right", role="backend", port="1", pool="api")
        await scene.join("typo", role="backend", port="2", pool="apii")
        await scene.runs("right")

        async def is_listed() -> bool:
            return "not added from typo: backend is not configured" in await status()

        await eventually_async(is_listed)


@pytest.mark.trio
async def test_one_member_serves_in_a_backend_for_each_of_its_services(
    site: HAProxySite, capsys: pytest.CaptureFixture[str]
) -> None:
    async with balancing(site, backends=("web", "api")) as scene:
        await scene.join("host-1", **{"svc.web": "8001", "svc.api": "8002", "svc.db": "5432"})

        await scene.runs("host-1", "host-1")
        backends = set(map(str, (await site.haproxy.runtime.table()).addresses))
        assert backends == {"web/host-1", "api/host-1"}
        async for attempt in Retry():
            with attempt:
                await trio.to_thread.run_sync(gossip_lb, ["status", f"--config-path={site.config}"])
                told = " ".join(capsys.readouterr().out.split())
                assert "not added from host-1: service db: this balancer has no such backend" in told
