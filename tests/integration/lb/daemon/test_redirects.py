"""When automatic hosts are redirected to HTTPS, and what starts an order. No authority takes part."""

import socket
import ssl
import time
from collections.abc import Iterator

import pytest
import trio

from gossip.agent.service import open_agent
from gossip.serving.listening import listening
from lb.certificates import peers
from lb.certificates.automatic.scheduler import DAY, Failure, Record
from lb.certificates.automatic.storage import Storage
from lb.certificates.ordering import SETTINGS_DIGEST_NAME
from lb.certificates.peers import QUESTION, SILENT_ROUNDS
from lb.peer_group import peer_balancers
from lb.settings.loader import DEFAULT_TAGS
from tests.integration.lb.certificates.harness import store_certificate
from tests.integration.lb.daemon.daemon_harness import records, request, second_balancer, second_site
from tests.integration.lb.run_harness import Balanced, agent_config, balancing, lb_config
from tests.support.certificates import ROOT_CA, authority, client_context, issue
from tests.support.http_client import request_async
from tests.support.real_haproxy import HOST, HAProxySite, free_port
from tests.support.waiting import eventually_async

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]

SHOP = "shop.example.com"
REDIRECTED, NOT_REDIRECTED = 308, 503  # the backend has no server
FAILED = Record(failures=9, retry_at=time.time() + DAY, failure=Failure("connection", "wrong DNS"))
RATE_LIMITED = Record(failures=1, retry_at=time.time() + DAY, failure=Failure("rateLimited", "too many"))
"""No repair ends this wait, so no attempt overwrites a certificate that a test has stored."""


@pytest.fixture(autouse=True)
def _quick_questions(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("lb.certificates.service.FIRST_QUESTION_DELAY", 0.1)
    monkeypatch.setattr("lb.certificates.service.MAX_QUESTION_DELAY", 0.1)
    monkeypatch.setattr("lb.certificates.ordering.JOIN_TIMEOUT", 0)


@pytest.fixture
def directory() -> Iterator[str]:
    """Provide the URL of an authority that refuses connections."""
    with socket.socket() as reserved:
        reserved.bind((HOST, 0))
        yield f"https://{HOST}:{reserved.getsockname()[1]}/directory"


class Balancer:
    """The files and the settings of a load balancer whose order for `SHOP` has failed."""

    def __init__(self, site: HAProxySite, directory: str, **https: object) -> None:
        self.site, self.port, self.storage = site, free_port(), Storage(site.directory, directory)
        self.storage.save(SHOP, RATE_LIMITED)
        self.plain = {"routes": {SHOP: "web"}}
        acme = {"acme_email": "ops@shop.example.net", "acme_directory": directory}
        self.acme = self.plain | acme | {"https": {"listen": f"{HOST}:{self.port}", **https}}

    async def status(self, forwarded_proto: str = "", host: str = SHOP) -> int:
        """Return the status of a request over HTTP."""
        headers = {"Host": host, "X-Forwarded-Proto": forwarded_proto}
        return (await request_async((HOST, self.site.port), headers=headers)).status

    async def shakes_hands(self, context: ssl.SSLContext) -> bool:
        async with await trio.open_tcp_stream(HOST, self.port) as stream:
            try:
                await trio.SSLStream(stream, context, server_hostname=SHOP).do_handshake()
            except trio.BrokenResourceError:
                return False
            return True

    async def problems(self) -> str:
        return "\n".join((await request(self.site))["certificates"]["problems"])

    async def wait_for_problem(self, text: str) -> None:
        await eventually_async(lambda: _contains(self.problems(), text))

    async def wait_for_status(self, status: int, host: str = SHOP) -> None:
        async def has_status() -> bool:
            return await self.status(host=host) == status

        await eventually_async(has_status)


async def _contains(pending, text: str) -> bool:
    return text in await pending


async def wait_for_questions(peer: Balanced, count: int) -> None:
    queries = []
    with listening(peer.agent.queries.respondents, queries.append):
        await eventually_async(lambda: sum(query.name == QUESTION for query in queries) >= count)


def orders(caplog: pytest.LogCaptureFixture) -> int:
    return len(records(caplog, "ordering a certificate"))


async def test_redirect_waits_until_the_peers_haproxy_has_a_trusted_certificate(site, directory) -> None:
    one, two = Balancer(site, directory), Balancer(second_site(site), directory)
    store_certificate(two.storage, SHOP)
    async with balancing(site, **one.acme) as first, second_balancer(first, two.site, **two.acme) as second:
        await two.wait_for_problem(f"{SHOP} waits for a trusted certificate at lb:")
        await first.runs()
        await request(site, "/v1/freeze", "POST")
        store_certificate(one.storage, SHOP)
        await eventually_async(lambda: first.balancer.current.site.certificates.found.certificates)
        await wait_for_questions(first, SILENT_ROUNDS + 2)
        await second.runs()
        assert (await two.shakes_hands(client_context()), await two.status()) == (True, NOT_REDIRECTED)
        await request(site, "/v1/release", "POST")
        await one.wait_for_status(REDIRECTED)
        await two.wait_for_status(REDIRECTED)
        assert "waits" not in await two.problems()


async def test_redirect_outlasts_a_new_peer_a_reload_and_a_restart(site, directory) -> None:
    one, two = Balancer(site, directory), Balancer(second_site(site), directory)
    store_certificate(two.storage, SHOP)
    async with balancing(two.site, **two.acme) as scene:
        await scene.runs()
        await two.wait_for_status(REDIRECTED)
        await scene.runs()
    async with balancing(site, **one.plain) as first, second_balancer(first, two.site, **two.acme) as second:
        assert second.balancer.current.site.certificates.redirects.covers(SHOP)
        store_certificate(two.storage, "new.example.com")
        more = two.acme | {"routes": {SHOP: "web", "new.example.com": "web"}}
        await second.balancer.current.reload(lb_config(two.site, **more), lambda: None)
        await two.wait_for_problem("for new.example.com waits")
        await second.runs()
        assert (await two.status(), await two.status(host="new.example.com")) == (REDIRECTED, NOT_REDIRECTED)


async def test_peer_that_does_not_know_the_question_counts_as_ready(site, directory) -> None:
    one = Balancer(site, directory)
    async with balancing(site, **one.acme) as scene:
        await scene.join("old", **DEFAULT_TAGS)
        await scene.runs()
        await eventually_async(lambda: len(scene.agent.members()) == 2)
        store_certificate(one.storage, SHOP)
        await one.wait_for_status(REDIRECTED)


async def test_peer_that_has_left_counts_until_it_could_have_restarted(site, directory, monkeypatch) -> None:
    monkeypatch.setattr(peers, "RESTART_TIME", DAY)
    one = Balancer(site, directory)
    async with balancing(site, **one.acme) as scene:
        await scene.join("lb-2", **DEFAULT_TAGS)
        await scene.runs()
        await eventually_async(lambda: peer_balancers(scene.agent))
        scene.crash("lb-2")
        await eventually_async(lambda: not peer_balancers(scene.agent))
        store_certificate(one.storage, SHOP)
        await one.wait_for_problem("certificate at lb-2:")
        monkeypatch.setattr(peers, "RESTART_TIME", 0)
        await one.wait_for_status(REDIRECTED)


async def test_peers_are_unknown_while_a_start_has_not_reached_its_seeds(directory, monkeypatch) -> None:
    seed = directory.split("/")[2]  # nothing listens there
    async with open_agent(agent_config("lb", DEFAULT_TAGS, seed)) as agent:
        monkeypatch.setattr(peers, "RESTART_TIME", DAY)
        questions = peers.Questions(agent)
        assert await questions.ask([SHOP]) is None
        monkeypatch.setattr(peers, "RESTART_TIME", 0)
        assert await questions.ask([SHOP]) == {}


async def test_site_gets_a_handshake_but_no_redirect_without_a_trusted_certificate(site, directory) -> None:
    own = site.directory / "own"
    own.mkdir()
    one, any_certificate = Balancer(site, directory, certificates=str(own)), client_context()
    any_certificate.check_hostname, any_certificate.verify_mode = False, ssl.CERT_NONE
    async with balancing(site, **one.acme) as scene:
        await scene.runs()
        assert (await one.shakes_hands(any_certificate), await one.status()) == (True, NOT_REDIRECTED)
        report = (await request(site))["certificates"]
        assert (report["certificates"], report["uncovered_hosts"]) == ([], [SHOP])

        (own / "a.pem").write_bytes(issue("*.example.com", issuer=None).combined)
        store_certificate(one.storage, SHOP, issuer=authority("(STAGING) Test", ROOT_CA))
        await one.wait_for_problem("staging")
        await one.wait_for_status(REDIRECTED, "other.example.com")
        assert await one.status() == NOT_REDIRECTED


async def test_request_that_a_proxy_received_over_https_is_not_redirected(site, directory) -> None:
    one = Balancer(site, directory)
    store_certificate(one.storage, SHOP)
    async with balancing(site, **one.acme) as scene:
        await scene.runs()
        await one.wait_for_status(REDIRECTED)
        await scene.runs()
        assert await one.status(forwarded_proto="http") == REDIRECTED
        assert "trusted_proxies" not in (await request(site))["advice"]
        assert await one.status(forwarded_proto="HTTPS") == NOT_REDIRECTED
        assert "add its network to trusted_proxies" in (await request(site))["advice"]

        await scene.reload(**one.acme, trusted_proxies=("127.0.0.0/8",))
        await scene.runs()
        assert await one.status(forwarded_proto="https") == NOT_REDIRECTED
        assert "trusted_proxies" not in (await request(site))["advice"]


@pytest.mark.parametrize("repair", ["reload", "restart with another address", "peer"])
async def test_repair_starts_an_order_and_a_restart_does_not(site, directory, caplog, repair) -> None:
    caplog.set_level("INFO", "lb")
    one, two = Balancer(site, directory), Balancer(second_site(site), directory)
    store_certificate(two.storage, SHOP)
    async with balancing(site, **one.acme):
        await eventually_async((site.directory / SETTINGS_DIGEST_NAME).exists)
    one.storage.save(SHOP, FAILED)
    caplog.clear()
    async with balancing(site, **one.acme) as scene:
        await one.wait_for_problem("wrong DNS")
        await scene.runs()
        assert (orders(caplog), one.storage.load(one.storage.path_of(SHOP))) == (0, FAILED)
        if repair == "reload":
            await scene.reload(**one.acme)
            await eventually_async(lambda: orders(caplog))
        elif repair == "peer":
            async with second_balancer(scene, two.site, **two.acme):
                await eventually_async(lambda: orders(caplog))
    if repair.startswith("restart"):
        async with balancing(site, **one.acme | {"acme_email": "other@shop.example.net"}):
            await eventually_async(lambda: orders(caplog))
