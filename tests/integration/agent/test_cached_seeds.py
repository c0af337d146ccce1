"""A cached seed leads only to the member that had its address in the previous run."""

import pytest

from gossip.agent.agent import Extension
from tests.integration.agent.harness import eventually, running, statuses, where

pytestmark = pytest.mark.trio


@pytest.mark.parametrize("prefix", ["web/", ""], ids=["named", "from 0.4.0"])
async def test_cached_member_is_joined(prefix):
    async with running("web", "127.1.68.1") as web:
        seeds = (f"{prefix}{where(web)}",)
        async with running(
            "lb", "127.1.68.2", retry_join=seeds, extension=Extension(cached_seeds=seeds)
        ) as lb:
            await eventually(lambda: "web" in statuses(lb), "the join")


async def test_another_agent_at_a_cached_address_is_not_joined(caplog):
    caplog.set_level("INFO", "gossip")
    async with running("staging", "127.1.68.3") as staging:
        seeds = (f"web/{where(staging)}",)
        async with running(
            "lb", "127.1.68.4", retry_join=seeds, extension=Extension(cached_seeds=seeds)
        ) as lb:

            def is_rejected():
                return any("is not web" in str(vars(record).get("reason")) for record in caplog.records)

            await eventually(is_rejected, "a failed attempt")
            assert (list(statuses(lb)), list(statuses(staging))) == (["lb"], ["staging"])
