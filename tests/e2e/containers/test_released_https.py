"""A released site with automatic certificates and `wait_for_server` is upgraded, by image and by package.

Clients that verify the certificate send GETs and POSTs during each step. Others expect the redirect to HTTPS.
"""

import re
import ssl
import sys
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from pathlib import Path

import pytest
import trio

from gossip.version import RELEASE
from tests.e2e.containers.authority import authority_beside, authority_on
from tests.e2e.containers.build import build_agent
from tests.e2e.containers.engine import BASES, SHOWN_LOG_LINES, Images
from tests.e2e.containers.hosts import Host
from tests.e2e.containers.package_harness import FOLDER, are_members, install_version
from tests.e2e.containers.package_site import Site, replace_key
from tests.e2e.containers.readme_site import DEPLOY, apply_diff, write_plain_shop
from tests.e2e.containers.released_site import build_released, use_released_readme
from tests.e2e.containers.rig import NEEDS_RIG, docker_hosts
from tests.e2e.containers.swarm import COMPOSE_PAGE, SwarmSite
from tests.e2e.https.authority import Authority
from tests.e2e.https.manual import API, SHOP, blocks
from tests.support.certificates import ROOT_CA
from tests.support.load import MAX_STALL, REQUEST_TIMEOUT, Exchange, Http, Load, LostError, Traffic
from tests.support.releases import LAST_VERSION
from tests.support.waiting import eventually

pytestmark = [
    pytest.mark.docker,
    pytest.mark.soak,
    pytest.mark.needs("root", "history", "curl", "pebble", "pebble-challtestsrv"),
    pytest.mark.timeout(1200),
]

RATE = 10
"""Requests per second of each kind."""
MAX_IN_FLIGHT = 60
"""Without a limit, the TLS handshakes of clients that have given up would overload a slow machine."""
SETTINGS = f"""[lb]
health_check = "/healthz"
wait_for_server = "30s"
acme_email = "ops@{SHOP}"
acme_directory = "{{url}}"
acme_ca_file = "/etc/gossip/ca.pem"

[lb.routes]
"{SHOP}" = "{{backend}}"
"""
TEST_AUTHORITY = """services:
  haproxy:
    environment: {{GOSSIP_LB_ACME_DIRECTORY: "{url}", GOSSIP_LB_ACME_CA_FILE: /ca.pem}}
    volumes: ["./ca.pem:/ca.pem:ro"]
"""
VERSIONS = "for id in $(docker ps -q); do docker exec $id gossip --version | head -1 | cut -d+ -f1; done"
CONNECTION_PROBLEMS = {"OSError", "BrokenResourceError", "closed"}
"""What clients get while no HAProxy runs."""
NGINX = "server { listen 80; return 200 shop; }"
"""nginx's default site rejects POSTs."""


class Https(Http):
    """Tells a certificate that the client rejects from a connection that is lost."""

    async def __call__(self, load: Load, exchange: Exchange) -> None:
        try:
            await super().__call__(load, exchange)
        except trio.BrokenResourceError as error:
            if isinstance(error.__cause__, ssl.SSLCertVerificationError):
                raise LostError("untrusted certificate") from error
            raise


class Clients:
    """The clients of the load balancer at `address`. `network` enters a network that reaches that address."""

    def __init__(
        self,
        address: str,
        authority: Authority,
        show: Callable[[object], None],
        network: Callable[[], AbstractContextManager[None]] = nullcontext,
    ) -> None:
        self._address, self._authority, self._show, self._network = address, authority, show, network
        self._curl = f"curl -fsL -m 5 --cacert {authority.root} --connect-to ::{address}: -o /dev/null"

    def _https(self) -> list[Traffic]:
        options = {"port": 443, "tls": ssl.create_default_context(cafile=self._authority.root)}
        return [
            Traffic("GET", RATE, Https("GET", **options)),
            Traffic("POST", RATE, Https("POST", **options)),
            Traffic("keep-alive POST", RATE, Https("POST", keep_alive=True, **options)),
        ]

    def wait_until_served(self, name: str) -> None:
        """Wait until a request is redirected to HTTPS, and succeeds with a trusted certificate."""
        request = f"{self._curl} -w '%{{url_effective}}' http://{name}/"
        eventually(lambda: self._authority.host.sh(request).startswith("https:"), 120, request, interval=0.5)

    def cookies_of_a_page(self) -> set[str]:
        """Return the names of the cookies that a new browser gets."""
        headers = self._authority.host.sh(f"{self._curl} -D - -H 'Accept: text/html' https://{SHOP}/")
        return set(re.findall(r"set-cookie: ([^=]+)=", headers))

    @contextmanager
    def during(self, step: str, max_stall: float = MAX_STALL) -> Iterator[Counter[str]]:
        """Send requests from before the block until after it. Then count the failures by their problem."""
        failures: Counter[str] = Counter()
        traffic = [*self._https(), Traffic("redirect", RATE, Http(port=80))]
        load = Load([self._address], traffic, max_in_flight=MAX_IN_FLIGHT, max_stall=max_stall)
        with self._network(), load:
            load.wait_for(4 * RATE)
            yield failures
            self.wait_until_served(SHOP)
            load.wait_for(20 * RATE)
        for kind, _, _ in traffic:
            expected = "308" if kind == "redirect" else ""
            exchanges = [each for each in load.exchanges if each.kind == kind]
            problems = Counter(each.problem or "200" for each in exchanges if each.problem != expected)
            slowest = max(each.seconds for each in exchanges)
            counts = f"{problems.total()} of {len(exchanges)} failed {dict(problems)}"
            self._show(f"{step}: {kind}: {counts}, slowest {slowest:.1f} s")
            failures.update(problems)
        self._show(f"{step}: {load.skipped} requests skipped")

    def wait_for_a_server(self, start_server: Callable[[], object]) -> None:
        """Check that requests wait until `start_server` is called, and then succeed."""
        load = Load([self._address], self._https(), max_in_flight=MAX_IN_FLIGHT, max_stall=REQUEST_TIMEOUT)
        with self._network(), load:
            eventually(lambda: load.skipped or load.exchanges, what="all clients wait")
            assert not load.exchanges, load
            start_server()
            load.wait_for(RATE)
        assert not load.failures, load

    def check_only_the_new_name_is_ordered(self) -> None:
        """Wait for the new route `API`. Its certificate shows that the load balancer can order."""
        self.wait_until_served(API)
        assert (self._authority.requests("/order-plz"), self._authority.issued) == (2, 2)


@NEEDS_RIG
def test_upgrade_by_image_fails_requests_only_while_the_balancer_is_replaced(
    images: Images, compose_v2: str, tmp_path: Path, tmp_path_factory: pytest.TempPathFactory, show
) -> None:
    released = build_released(images, tmp_path_factory.mktemp("released"), "agent", "haproxy")
    with docker_hosts(1) as rig, authority_on(rig, tmp_path / "pebble") as authority:
        (host,) = rig.hosts
        host.load(BASES[1], f"{released}-agent", f"{released}-haproxy", prefix=released)
        site = SwarmSite(rig, tmp_path, compose_v2)
        site.prepare()
        (tmp_path / "shop/lb/lb.toml").write_text(SETTINGS.format(url=authority.url, backend="web"))
        site.append("shop/lb/ca.pem", ROOT_CA.pem.decode())
        site.type("docker compose up -d --wait")
        clients = Clients(host.address, authority, show, rig.on_switch)
        clients.wait_until_served(SHOP)

        assert set(site.type(VERSIONS).split()) == {LAST_VERSION}
        host.load(build_agent(images), f"{images.prefix}-haproxy", prefix=images.prefix)
        with clients.during("load balancer", max_stall=REQUEST_TIMEOUT) as failures:
            site.type("docker compose up -d haproxy")
        assert failures.keys() <= CONNECTION_PROBLEMS
        with clients.during("web containers") as failures:
            site.type(*blocks(COMPOSE_PAGE, "Update"))
        assert not failures
        assert set(site.type(VERSIONS).split()) == {RELEASE}

        site.type("docker compose kill web")
        clients.wait_for_a_server(lambda: site.type("docker compose start web"))
        site.append("shop/lb/lb.toml", f'"{API}" = "web"\n')
        site.type(*blocks(COMPOSE_PAGE, "Reload the settings"))
        clients.check_only_the_new_name_is_ordered()


@NEEDS_RIG
def test_released_readme_site_upgrades_unchanged_and_then_changes_its_cookie(
    images, compose_v2, tmp_path_factory, show
):
    released = build_released(images, tmp_path_factory.mktemp("released"), "agent", "haproxy")
    project = tmp_path_factory.mktemp("home") / "shop"
    write_plain_shop(project)
    use_released_readme(project)
    apply_diff(project / "lb/lb.toml", (project / "https.diff").read_text())
    with docker_hosts(1) as rig, authority_on(rig, project.with_name("pebble")) as authority:
        (project / "ca.pem").write_bytes(ROOT_CA.pem)
        (project / "compose.override.yaml").write_text(TEST_AUTHORITY.format(url=authority.url))
        (host,) = rig.hosts

        def typed(commands):
            return rig.type(host, commands, project, compose_v2)

        host.load(BASES[1], f"{released}-agent", f"{released}-haproxy", prefix=released)
        typed("docker compose up -d --wait")
        clients = Clients(host.address, authority, show, rig.on_switch)
        clients.wait_until_served(SHOP)
        with clients.during("today's script with the released images") as failures:
            typed(DEPLOY)
        assert not failures
        assert set(typed(VERSIONS).split()) == {LAST_VERSION}

        host.load(build_agent(images), f"{images.prefix}-haproxy", prefix=images.prefix)
        with clients.during("load balancer", max_stall=REQUEST_TIMEOUT) as failures:
            typed("docker compose up -d haproxy")
        assert failures.keys() <= CONNECTION_PROBLEMS
        with clients.during("web containers") as failures:
            typed(DEPLOY)
        assert not failures
        assert set(typed(VERSIONS).split()) == {RELEASE}

        assert clients.cookies_of_a_page() == {"gossip_page", "gossip_page.loading"}
        settings = project / "lb/lb.toml"
        settings.write_text(
            settings.read_text().replace('page_cookie = "gossip_page"', 'sticky_cookie = "server"')
        )
        with clients.during("change of the cookie") as failures:
            typed("docker compose exec haproxy gossip-lb reload")
        assert not failures
        assert clients.cookies_of_a_page() == {"server"}
        assert authority.issued == 1


@contextmanager
def showing_logs(balancer: Host) -> Iterator[None]:
    """Write the end of the services' logs to standard output, which pytest shows for a failed test."""
    try:
        yield
    finally:
        for unit in ("gossip-lb", "haproxy"):
            sys.stdout.write(balancer.sh(f"journalctl -o cat -n {SHOWN_LOG_LINES} -u {unit}") + "\n")


def test_upgrade_and_downgrade_by_package_fail_no_request(
    released_site: Site,
    tmp_path: Path,
    show,
) -> None:
    balancer, web = released_site
    web.write("/etc/nginx/sites-enabled/default", NGINX)
    web.sh("systemctl start nginx")
    with authority_beside(web, balancer, tmp_path / "pebble") as authority, showing_logs(balancer):
        balancer.write("/etc/gossip/ca.pem", ROOT_CA.pem.decode())
        balancer.write("/etc/gossip/lb.toml", SETTINGS.format(url=authority.url, backend="web"))
        replace_key(released_site, balancer.sh("gossip keygen"))
        clients = Clients(balancer.address, authority, show)
        clients.wait_until_served(SHOP)

        def install(step: str, folder: str) -> None:
            for host in released_site:
                with clients.during(f"{step} of {host.name}") as failures:
                    install_version(host, folder)
                    eventually(lambda: are_members(*released_site), what="both hosts are members")
                assert not failures

        install("upgrade", "/current")
        assert balancer.sh("gossip --version").startswith(RELEASE)
        assert "HAProxy runs the desired configuration" in balancer.sh("gossip-lb status")
        web.sh("systemctl stop nginx")
        clients.wait_for_a_server(lambda: web.sh("systemctl start nginx"))
        balancer.sh(f"""echo '"{API}" = "web"' >>/etc/gossip/lb.toml; systemctl reload gossip-lb""")
        clients.check_only_the_new_name_is_ordered()
        install("downgrade", FOLDER)
        clients.check_only_the_new_name_is_ordered()
