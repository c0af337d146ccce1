"""The packages of `make package` on Debian hosts: a site is made, upgraded and taken back, and removed."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.containers.build import PREFIX, build_bare_host
from tests.e2e.containers.hosts import Host, hosts
from tests.e2e.containers.load import requests
from tests.support.readme import blocks_of
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.timeout(900)]

RATE = 100.0
FOLDER = "/packages"
INSTALL_TIMEOUT = 300.0


@pytest.fixture(
    params=["bookworm", *(pytest.param(suite, marks=pytest.mark.soak) for suite in ("bullseye", "trixie"))],
)
def site(request: pytest.FixtureRequest, packages: Path) -> Iterator[tuple[Host, Host]]:
    """Two bare hosts with a folder of packages: a balancer's and a web server's, of one suite of Debian."""
    image = build_bare_host(request.param)
    # The HAProxy of Debian 11 is too old for gossip-lb.
    other = build_bare_host("bookworm") if request.param == "bullseye" else image
    mount = ("-v", f"{packages}:{FOLDER}:ro")
    with hosts(f"{PREFIX}-{os.getpid()}-{request.param}", image) as made:
        yield made.boot("lb-1", *mount, image=other), made.boot("web-1", *mount)


def type_at(host: Host, lines: list[str]) -> None:
    """Type commands of the README, in a folder with the packages."""
    host.sh("\n".join([f"cd {FOLDER}", *lines]), INSTALL_TIMEOUT)


def move_to(host: Host, folder: str) -> None:
    """Install what the host has in the version that lies in a folder."""
    names = host.sh("dpkg-query -W -f '${Package} ' 'gossip*'").split()
    found = " ".join(f"./{name}_*.deb" for name in names)
    host.sh(f"cd {folder}; apt-get install -qq -y --allow-downgrades {found}", INSTALL_TIMEOUT)


def are_members(balancer: Host, web: Host) -> bool:
    """Whether both see each other."""
    return all(host.statuses() == {"lb-1": "alive", "web-1": "alive"} for host in (balancer, web))


def files(host: Host) -> set[str]:
    """Return the paths of all files but those in which a system keeps its own books."""
    own = " ".join(
        f"-path {path} -prune -o" for path in ("/var/log", "/var/lib/dpkg", "/var/cache", "/var/lib/apt")
    )
    return set(host.sh(f"find / -xdev {own} -print").splitlines())


def test_a_site_is_installed_upgraded_taken_back_and_removed_without_a_failed_request(
    site: tuple[Host, Host], packages: Path
) -> None:
    balancer, web = site
    balancer.sh("systemctl enable -q --now haproxy")
    web.sh("systemctl enable -q --now nginx")
    before = {host: files(host) for host in (balancer, web)}
    (make_key,), on_balancer, on_web, (status,), deploy = blocks_of("Quick start")
    subprocess.run(make_key, shell=True, cwd=packages, check=True)
    type_at(balancer, on_balancer)
    type_at(web, on_web)
    eventually(lambda: "web-1" in balancer.sh(status), what="the web server is in use")
    type_at(web, deploy)

    haproxy = balancer.pid("haproxy")
    with requests((balancer.address, 80), RATE) as tally:
        for folder in (f"{FOLDER}/newer", FOLDER):
            for host in (balancer, web):
                move_to(host, folder)
            eventually(lambda: are_members(balancer, web), what="both are back")
        key = balancer.sh("gossip keygen")
        for host in (balancer, web):
            host.sh(f"(umask 077; echo {key} >/etc/gossip/gossip.key); systemctl restart 'gossip-*'")
        eventually(lambda: are_members(balancer, web), what="both are back, with another key")
        balancer.sh("apt-get remove -qq -y gossip-lb gossip", INSTALL_TIMEOUT)
        web.sh("apt-get purge -qq -y gossip", INSTALL_TIMEOUT)
        balancer.sh("apt-get purge -qq -y gossip-lb gossip", INSTALL_TIMEOUT)
        # The file that is left needs nothing that is gone.
        balancer.sh(f"haproxy -c -q -f /etc/haproxy/haproxy.cfg; kill -USR2 {haproxy}")
        seen = tally.answered
        eventually(lambda: tally.answered > seen + RATE, what="it serves after a reload")
    assert tally.failed == 0, tally.failures
    assert tally.answered > RATE
    assert balancer.pid("haproxy") == haproxy
    kept = {path for path in files(balancer) if path.startswith("/etc/haproxy/haproxy.cfg.bak-")}
    assert files(balancer) - kept == before[balancer]
    assert files(web) == before[web]
