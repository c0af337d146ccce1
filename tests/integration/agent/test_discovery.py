"""Addresses discovered by mDNS wait in a bounded queue and are joined after a quiet period."""

import trio

from gossip.agent.tasks.mdns import MAX_FOUND, QUIET, DiscoveredAddresses, _join, announcement
from gossip.serving.log.rate_limit import LogRateLimiter
from gossip.wire.address import Address
from tests.integration.agent.harness import eventually, join, running, statuses, where


def finds():
    return DiscoveredAddresses("web", "a", trio.lowlevel.current_trio_token())


async def test_discovered_addresses_are_joined_in_one_batch(autojump_clock):
    found = finds()
    async with trio.open_nursery() as nursery:
        nursery.start_soon(_find, found, ["b:1"], 0)
        nursery.start_soon(_find, found, ["c:1", "b:1"], QUIET / 2)
        assert await found.batch() == ["b:1", "c:1"]
        assert trio.current_time() >= QUIET * 1.5
        nursery.start_soon(_find, found, ["b:1"], 5)
        assert await found.batch() == ["b:1"]


async def _find(found, addresses, after):
    await trio.sleep(after)
    found.add(addresses)


async def test_discoveries_over_the_limit_are_dropped():
    found = finds()
    found.add([f"h{number}:1" for number in range(MAX_FOUND + 1)])
    assert len(await found.batch()) == MAX_FOUND


class FakeZeroconf:
    """A fake zeroconf cache with one service."""

    def __init__(self, info):
        self.info = info

    def get_service_info(self, kind, name, timeout):
        return self.info


async def test_zeroconf_thread_hands_over_other_services_but_not_our_own():
    found = finds()
    for name in ("a", "b"):
        info = announcement("web", name, Address("10.0.0.2", 7))
        await trio.to_thread.run_sync(found.update_service, FakeZeroconf(info), info.type, info.name)
    assert await found.batch() == ["10.0.0.2:7"]


async def test_missing_or_portless_service_is_not_joined(autojump_clock):
    found = finds()
    await trio.to_thread.run_sync(found.add_service, FakeZeroconf(None), "k", "n")
    found.remove_service(FakeZeroconf(None), "k", "n")
    with trio.move_on_after(60) as scope:
        await found.batch()
    assert scope.cancelled_caught


def test_announcement_matches_serfs_format():
    info = announcement("web", "a b", Address("::1", 7946))
    assert (info.type, info.name) == ("_serf_web._tcp.local.", "a b._serf_web._tcp.local.")
    assert info.text == b"\x12Serf 'web' cluster"
    assert (info.port, info.parsed_addresses()) == (7946, ["::1"])


async def test_an_agent_that_has_left_and_is_found_again_is_joined():
    async with running("a", "127.53.1.1") as a:
        async with running("b", "127.53.1.2") as b:
            await join(b, a)
            place = str(where(b))
            await b.leave()
        await eventually(lambda: statuses(a)["b"] == "left", "a to see that b has left")
        async with running("b", "127.53.1.2", bind=place) as b:
            await _join(a, [place], LogRateLimiter())
            await eventually(lambda: statuses(b).get("a") == "alive", "b to know a")
