"""The consistency check queries the members and compares their views."""

from gossip.agent.diagnosis import consistency
from gossip.ipc.overview_bodies import Agreement, Disagreement
from gossip.serf.members import MemberStatus
from tests.integration.agent.harness import eventually, join, running


async def test_members_with_the_same_view_agree():
    async with running("a", "127.136.1.1") as a, running("b", "127.136.1.2") as b:
        assert a.agreement.look().peers == 0
        await join(a, b)
        await eventually(lambda: a.agreement.look() == Agreement(is_known=True, peers=1), "an agreement")


async def test_member_with_a_different_view_is_reported():
    async with (
        running("a", "127.136.1.3") as a,
        running("b", "127.136.1.4") as b,
        running("c", "127.136.1.5") as c,
    ):
        await join(a, b, c)
        await eventually(lambda: b.driver.node.member("c") is not None, "b to know c")
        b.driver.node.member("c").status = MemberStatus.FAILED
        opinion = Disagreement("b", "c", "failed")
        await eventually(lambda: opinion in a.agreement.look().differing, "the difference")
        b.driver.node.member("c").status = MemberStatus.ALIVE
        await eventually(lambda: not a.agreement.look().differing, "its end")


async def test_unresponsive_member_is_reported(monkeypatch):
    monkeypatch.setattr(consistency, "RESPONSE_TIMEOUT", 0.1)
    monkeypatch.setattr(consistency, "RECHECK_INTERVAL", 0.1)
    async with running("a", "127.136.1.6") as a:
        async with running("b", "127.136.1.7") as b:
            await join(a, b)
        await eventually(lambda: a.agreement.look().silent == ("b",), "the silence")
