"""A load balancer and a web host that are installed from the Debian packages."""

import os
from collections.abc import Iterator
from pathlib import Path

from tests.e2e.containers.build import PREFIX, build_bare_host
from tests.e2e.containers.hosts import Host, hosts
from tests.e2e.containers.package_harness import (
    FOLDER,
    are_members,
    run_commands,
)
from tests.support.waiting import eventually

KEY_FILE = "/etc/gossip/gossip.key"
SETTINGS = "/etc/gossip/agent.env"
SET_UP_BALANCER = [
    "apt install -y haproxy ./gossip_*.deb ./gossip-lb_*.deb",
    "echo GOSSIP_LB_LISTEN=:80 >>/etc/gossip/lb.env",
    "echo GOSSIP_LB_TAKE_OVER=true >>/etc/gossip/lb.env",
    "systemctl enable --now haproxy gossip-lb",
]
SET_UP_WEB = [
    "apt install -y ./gossip_*.deb",
    f"echo GOSSIP_RETRY_JOIN=lb-1 >>{SETTINGS}",
    f"echo GOSSIP_TAGS=role=backend,port=80 >>{SETTINGS}",
    "systemctl enable --now gossip-agent",
]
Site = tuple[Host, Host]


def install_site(name: str, packages: Path, *mounts: str) -> Iterator[Site]:
    """Yield a balancer and a web server that were installed from `packages`."""
    with hosts(f"{PREFIX}-{os.getpid()}-{name}", build_bare_host("bookworm")) as made:
        site = [made.boot(host, "-v", f"{packages}:{FOLDER}:ro", *mounts) for host in ("lb-1", "web-1")]
        for host, lines in zip(site, (SET_UP_BALANCER, SET_UP_WEB), strict=True):
            run_commands(host, lines)
        yield site[0], site[1]


def replace_key(site: Site, key: str) -> None:
    for host in site:
        host.sh(f"umask 077; echo {key} >{KEY_FILE}")
    restart(site)


def restart(site: Site) -> None:
    balancer, web = site
    balancer.sh("systemctl restart gossip-lb")
    web.sh("systemctl restart gossip-agent")
    eventually(lambda: are_members(*site), what="both hosts are members")
