"""All load balancers answer an ACME challenge. No test here starts an ACME client."""

import math

import pytest

from gossip.agent.agent import Agent
from gossip.serf.effects import QueryAnswered
from gossip.serf.queries import QueryRequest
from lb.certificates import challenges
from lb.certificates.automatic.orders import ChallengeError
from lb.certificates.automatic.storage import Storage
from lb.certificates.challenges import CHALLENGE_MAP_NAME, QUERY, ChallengeMap, SharedChallenges
from lb.haproxy.api.command_socket import CommandSocket
from lb.settings.loader import DEFAULT_TAGS
from tests.integration.lb.daemon.daemon_harness import request, second_balancer, second_site
from tests.integration.lb.run_harness import Balanced, balancing
from tests.integration.lb.user_config_harness import get
from tests.support.certificates import issue
from tests.support.real_haproxy import COMMAND_TIMEOUT, HOST, HAProxySite, free_port
from tests.support.waiting import TIMEOUT, Retry, eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]

DIRECTORY = f"https://{HOST}:1/directory"
A, B, C, D = (f"{letter * 22}.{'k' * 43}" for letter in "abcd")


@pytest.fixture(autouse=True)
def _no_timeouts(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(challenges, "PEER_TIMEOUT", math.inf)
    monkeypatch.setattr(challenges, "READY_TIMEOUT", math.inf)
    monkeypatch.setattr("lb.certificates.ordering.JOIN_TIMEOUT", math.inf)


def acme(**https: object) -> dict[str, object]:
    """Return settings with automatic certificates. Without a route, nothing is ordered."""
    https["listen"] = f"{HOST}:{free_port()}"
    return {"acme_email": "ops@example.com", "acme_directory": DIRECTORY, "https": https}


def challenges_of(scene: Balanced) -> SharedChallenges:
    """Return what an order of this load balancer uses."""
    path = scene.site.directory / CHALLENGE_MAP_NAME
    return SharedChallenges(scene.agent, ChallengeMap(path, scene.balancer._worker))


def is_listening(scene: Balanced) -> bool:
    """Return whether the load balancer handles the challenge queries that arrive from now on."""
    return scene.balancer._core.certificates._ordering._orders is not None


async def answered(site: HAProxySite) -> list[str]:
    """Return the challenges that HAProxy answers."""
    paths = {each: f"/.well-known/acme-challenge/{each.partition('.')[0]}" for each in (A, B, C, D)}
    return [each for each, path in paths.items() if (await get(site, path)).endswith(each)]


class Queries:
    """Sends queries to the load balancer. `confirmed` has the payloads to which it has responded."""

    def __init__(self, scene: Balanced) -> None:
        self.confirmed: list[str] = []
        self._arrived: list[object] = []
        scene.agent.queries.respondents.append(self._arrived.append)

    async def send(self, sender: Agent, payload: str, name: str = QUERY) -> None:
        """Return when the query has arrived."""

        def listen(effect: object) -> None:
            if isinstance(effect, QueryAnswered):
                self.confirmed.append(payload)

        encoded = payload.encode("latin-1")
        await eventually_async(lambda: len(sender.members()) > 1)
        sender.queries.ask(QueryRequest(name=name, payload=encoded, timeout=2 * TIMEOUT), listen)
        await eventually_async(lambda: any(query.payload == encoded for query in self._arrived))


async def test_both_balancers_answer_a_published_challenge_also_after_a_reload(site: HAProxySite) -> None:
    other, settings = second_site(site), acme()
    async with balancing(site, **settings) as first, second_balancer(first, other, **acme()) as second:
        await first.runs()
        await second.runs()
        await eventually_async(lambda: is_listening(first))
        (site.directory / CHALLENGE_MAP_NAME).write_bytes(b"\xff damaged\n")
        for each in (A, B, A):
            await challenges_of(second).publish(each)
            assert each in await answered(site)
        assert await answered(other) == [A, B]
        socket = CommandSocket(site.sockets.admin, COMMAND_TIMEOUT)
        assert (await socket.ask(f"show map {site.directory / CHALLENGE_MAP_NAME}")).count(A) == 1

        await first.reload(**settings, health_check="/healthz")
        await eventually_async(lambda: b"/healthz" in site.config.read_bytes())
        await first.runs()
        assert await answered(site) == [A, B]


async def test_only_a_valid_challenge_from_a_load_balancer_is_answered(site: HAProxySite) -> None:
    async with balancing(site, **acme()) as scene:
        peer, host = await scene.join("lb-2", **DEFAULT_TAGS), await scene.join("host")
        await scene.runs()
        await eventually_async(lambda: is_listening(scene) and len(scene.agent.members()) == 3)
        queries = Queries(scene)
        await queries.send(host, A)
        await queries.send(peer, B, name="other")
        await queries.send(peer, f"{C} \xff")
        await queries.send(peer, D)
        await eventually_async(lambda: D in queries.confirmed)
        assert (queries.confirmed, await answered(site)) == ([D], [D])


async def test_a_limited_number_of_challenges_waits_for_haproxy_and_is_kept(site, monkeypatch) -> None:
    monkeypatch.setattr(challenges, "MAX_CHALLENGES", 2)
    async with balancing(site) as scene:
        peer = await scene.join("lb-2", **DEFAULT_TAGS)
        await scene.runs()
        await request(site, "/v1/freeze", "POST")
        await scene.reload(**acme())
        with monkeypatch.context() as patch:
            patch.setattr(challenges, "READY_TIMEOUT", 0.05)
            with pytest.raises(ChallengeError, match="haproxy"):
                await challenges_of(scene).require_ready()
            with pytest.raises(ChallengeError, match="haproxy"):
                await challenges_of(scene).publish(D)
        assert not (site.directory / CHALLENGE_MAP_NAME).read_bytes()

        await eventually_async(lambda: is_listening(scene) and len(scene.agent.members()) == 2)
        queries = Queries(scene)
        for each in (A, B, C):
            await queries.send(peer, each)
        await request(site, "/v1/release", "POST")
        await eventually_async(lambda: {A, B} <= {*queries.confirmed})
        await queries.send(peer, D)
        await eventually_async(lambda: D in queries.confirmed)
        assert sorted(queries.confirmed) == [A, B, D]
        assert await answered(site) in ([A, D], [B, D])


async def test_status_shows_the_failed_orders_of_the_current_routes(site: HAProxySite) -> None:
    async def failed_hosts() -> list[str]:
        report = (await request(site))["certificates"]
        failures = [problem for problem in report["problems"] if "order" in problem.partition(": ")[0]]
        return [host for host in hosts if any(host in failure for failure in failures)]

    hosts, storage = ("a.example.com", "b.example.com"), Storage(site.directory, DIRECTORY)
    storage.hosts_directory.mkdir(parents=True)
    for host in hosts:  # an unreadable record stops an order before its client starts
        storage.path_of(host).write_text('{"version": 2}')
    (site.directory / "own").mkdir()
    (site.directory / "own/a.pem").write_bytes(issue("own.example.com").combined)
    settings = acme(certificates=str(site.directory / "own"))
    async with balancing(site, **settings, routes={hosts[0]: "web"}) as scene:
        await scene.runs()
        async for attempt in Retry():
            with attempt:
                assert (await request(site))["certificates"]["certificates"][0]["names"] == [
                    "own.example.com"
                ]
        assert await failed_hosts() == [], "the first order waits for the cluster"
        await scene.join("host")
        await eventually_async(failed_hosts)
        await scene.reload(**settings, routes=dict.fromkeys(hosts, "web"))
        async for attempt in Retry():
            with attempt:
                assert await failed_hosts() == [*hosts]
        await scene.reload(https=settings["https"])
        async for attempt in Retry():
            with attempt:
                assert await failed_hosts() == []
