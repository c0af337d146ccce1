"""Sets up the reference site by running the commands of the manual.

The hosts are bare systemd hosts in a network without an outside route. Pebble, the test server of
Let's Encrypt, runs in the same network, and certbot's cli.ini names Pebble as its only ACME server.
"""

import json
import re
import shlex
import ssl
from collections.abc import Callable, Iterable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from ipaddress import ip_interface
from pathlib import Path
from random import SystemRandom

from tests.e2e.containers.engine import PROJECT_LABEL, docker
from tests.e2e.containers.hosts import Host, Hosts
from tests.e2e.containers.package_harness import FOLDER, run_commands
from tests.e2e.containers.reference_clients import Browser
from tests.e2e.https.manual import ACME_CLIENTS, API, HAPROXY, HTTPS, SHOP, TUTORIAL, TWO_BALANCERS, blocks
from tests.support.certificates import issue
from tests.support.paths import APPLICATIONS
from tests.support.waiting import eventually

BLOG = "blog.example.com"
FLOATING_HOST = 200
"""The host part of the floating addresses. Docker numbers its containers from 2."""
LIVE = f"/etc/letsencrypt/live/{SHOP}"
PEBBLE_PORTS = {"pebble": 14000, "pebble-staging": 14001}
CERTBOT_SETTINGS = """
server = https://pebble:14000/dir
no-verify-ssl = true
email = operator@example.com
agree-tos = true
no-eff-email = true
non-interactive = true
no-random-sleep-on-renew = true
"""


@contextmanager
def dual_stack_hosts(name: str, image: str) -> Iterator[Hosts]:
    """Yield a launcher for hosts in a new network that has IPv4 and IPv6, and no outside route."""
    subnet = f"fd00:{SystemRandom().randrange(1, 2**16):x}::/64"
    label = f"{PROJECT_LABEL}={name}"
    docker("network", "create", "--internal", "--ipv6", "--subnet", subnet, "--label", label, name)
    made = Hosts(name, image)
    try:
        yield made
    finally:
        if made.all:
            docker("rm", "-f", "-v", *(host.id for host in made.all))
        docker("network", "rm", name)


def in_parallel(action: Callable[..., object], items: Iterable[object]) -> list:
    """Call `action` for all items at the same time, and return the results."""
    with ThreadPoolExecutor() as pool:
        return list(pool.map(action, items))


def type_on(hosts: Iterable[Host], *commands: str) -> None:
    """Run commands on each of the hosts, in the directory that contains the packages."""
    in_parallel(lambda host: run_commands(host, list(commands)), hosts)


def append(path: str, text: str) -> str:
    """Return a command that appends `text` to a file."""
    return f"printf %s {shlex.quote(text)} >>{path}"


def healthy_servers(balancer: Host) -> int:
    """Return how many servers `gossip-lb status` lists as UP."""
    return len(re.findall(r"web-\d.* UP\b", balancer.sh("gossip-lb status")))


def follow_tutorial(balancer: Host, webs: list[Host]) -> None:
    """Follow the tutorial until both hosts are in rotation."""
    on_webs, on_balancer = blocks(TUTORIAL, "Install the packages")
    commands = {web: [*blocks(TUTORIAL, "Start the application"), on_webs] for web in webs}
    commands[balancer] = [on_balancer]
    in_parallel(lambda host: type_on([host], *commands[host]), commands)
    type_on([balancer], *blocks(TUTORIAL, "Create the key"))
    type_on([balancer], *blocks(TUTORIAL, "Start the load balancer"))
    type_on(webs, *blocks(TUTORIAL, "Add the application hosts"))
    eventually(lambda: healthy_servers(balancer) == 2, what="both hosts are UP")


class ReferenceSite:
    """The hosts of the tutorial, and Pebble. The methods follow the manual and are called in their order."""

    def __init__(self, hosts: Hosts, packages: Path) -> None:
        self._hosts = hosts
        self._mount = ("-v", f"{packages}:{FOLDER}:ro")
        self.balancer, self._pebble, *self.webs = in_parallel(
            self._boot, ("lb-1", "pebble", "web-1", "web-2")
        )
        self.add_dns_records(self.balancer)
        self.start_pebble("pebble")
        self._root = self._pebble.sh("curl -sSk https://127.0.0.1:15000/roots/0")

    def _boot(self, name: str) -> Host:
        aliases = ("--network-alias", "pebble-staging") if name == "pebble" else ()
        host = self._hosts.boot(name, *self._mount, *aliases)
        host.sh(append("/etc/letsencrypt/cli.ini", CERTBOT_SETTINGS))
        return host

    def start_pebble(self, name: str) -> None:
        """Start an ACME server that validates the challenges of every order, on port 80."""
        port, pem = PEBBLE_PORTS[name], f"/etc/{name}.pem"
        addresses = {"listenAddress": f":{port}", "managementListenAddress": f"127.0.0.1:{port + 1000}"}
        settings = {"pebble": {**addresses, "certificate": pem, "privateKey": pem, "httpPort": 80}}
        self._pebble.write(pem, issue(name).combined.decode())
        self._pebble.write(f"/etc/{name}.json", json.dumps(settings))
        variables = "-E PEBBLE_VA_NOSLEEP=1 -E PEBBLE_WFE_NONCEREJECT=0 -E PEBBLE_AUTHZREUSE=0"
        self._pebble.sh(f"systemd-run -u {name} {variables} pebble -config /etc/{name}.json")
        eventually(lambda: self._pebble.sh(f"curl -sSk https://127.0.0.1:{port}/dir"), what="Pebble is up")

    def add_dns_records(self, balancer: Host) -> None:
        """Make Pebble resolve the site's host names to `balancer`, and to no other load balancer."""
        self._pebble.write("/etc/hosts", f"127.0.0.1 localhost\n{balancer.address} {SHOP} {API} {BLOG}\n")

    def browser(self, target: Host | str) -> Browser:
        """Return a client of a load balancer or an address. The client trusts Pebble's certificates."""
        return Browser(target if isinstance(target, str) else target.address, self._root)

    def start_api(self) -> None:
        """Start the WebSocket application on both hosts, advertise it, and make Django trust the proxy."""
        services, *_ = blocks(ACME_CLIENTS, "Use certbot")
        _, setting = blocks(HTTPS, "Pass the client's address to the application")
        # By default, uvicorn sends a ping every 20 s, so a WebSocket would never be idle.
        options = f"--ws-ping-interval 3600 --forwarded-allow-ips {self.balancer.address}"
        for web in self.webs:
            docker("cp", str(APPLICATIONS / "reference_api.py"), f"{web.id}:/srv/api.py")
        type_on(
            self.webs,
            f"systemd-run -u api uvicorn --host 0.0.0.0 --port 8002 {options} --app-dir /srv api:app",
            "sed -i /^services/d /etc/gossip/agent.toml",
            append("/etc/gossip/agent.toml", services),
            "systemctl reload gossip-agent",
            append("/srv/shop/shop/settings.py", setting),
        )

    def configure_https(self) -> None:
        """Follow the page about HTTPS up to the first order."""
        _, register, settings, apply, challenge, _ = blocks(ACME_CLIENTS, "Use certbot")
        type_on([self.balancer], register, "rm /etc/gossip/lb.toml", append("/etc/gossip/lb.toml", settings))
        type_on([self.balancer], apply)
        eventually(lambda: healthy_servers(self.balancer) == 4, what="both applications are UP")
        local = f"{challenge.strip()} --connect-to ::127.0.0.1: || true"
        eventually(lambda: self.balancer.sh(local).startswith("test."), what="challenges are answered")

    def order_certificate(self) -> None:
        """Order the first load balancer's certificate."""
        type_on([self.balancer], blocks(ACME_CLIENTS, "Use certbot")[-1])

    def add_balancer(self) -> Host:
        """Set up a second load balancer with its own certificate, and return it."""
        account, order = blocks(ACME_CLIENTS, "Use several load balancers")
        install, join, start, _ = blocks(TWO_BALANCERS, "Add the second load balancer")
        second = self._boot("lb-2")
        type_on([second], account, install, join, start)
        expected = healthy_servers(self.balancer)
        eventually(
            lambda: healthy_servers(second) == expected, what="the second load balancer has all servers"
        )
        type_on([second], order)
        return second

    def start_redis(self) -> None:
        """Run Redis on the first application host, and offer it on a port of the load balancer."""
        # The floating address is not on both load balancers, so they listen on all addresses.
        table = blocks(HAPROXY, "Serve a TCP service")[0].replace("10.0.0.5", "")
        type_on(
            self.webs[:1],
            "systemd-run -u redis redis-server --bind 0.0.0.0 --protected-mode no --dir /tmp",
            "sed -i 's/ }/, redis = 6379 }/' /etc/gossip/agent.toml",
            "systemctl reload gossip-agent",
        )
        type_on([self.balancer], append("/etc/gossip/lb.toml", table), "systemctl reload gossip-lb")
        eventually(lambda: healthy_servers(self.balancer) == 5, what="Redis is UP")

    def share_address(self, balancers: list[Host]) -> list[str]:
        """Start keepalived, and return the floating IPv4 and IPv6 addresses."""
        install, values, start = blocks(TWO_BALANCERS, "Share a floating address")
        addresses = []
        own = self.balancer.sh("ip -brief address show eth0 scope global").split()[2:]
        for example, interface in zip(("192.0.2.100/24", "2001:db8::100/64"), own, strict=True):
            network = ip_interface(interface).network
            addresses.append(str(network[FLOATING_HOST]))
            values = values.replace(example, f"{addresses[-1]}/{network.prefixlen}")
        for host, peer in (balancers, balancers[::-1]):
            own_values = values.replace("192.0.2.12", peer.address)
            type_on([host], install, append("/etc/keepalived/site.conf", own_values), start)
        return addresses

    def serves_newest_certificate(self, balancer: Host) -> Callable[[], bool]:
        """Return a check of whether `balancer` serves the certificate that its certbot has saved last."""
        newest, browser = (
            ssl.PEM_cert_to_DER_cert(balancer.sh(f"cat {LIVE}/cert.pem")),
            self.browser(balancer),
        )
        return lambda: browser.certificate(SHOP) == newest
