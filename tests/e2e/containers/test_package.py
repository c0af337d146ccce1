"""Installs, upgrades, downgrades and removes the packages of `make package` on Debian hosts."""

import os
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.containers.build import PREFIX, build_bare_host
from tests.e2e.containers.hosts import Host, hosts
from tests.e2e.containers.load import requests
from tests.e2e.containers.package_harness import (
    FOLDER,
    INSTALL_TIMEOUT,
    are_members,
    install_version,
    run_commands,
)
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.timeout(900)]

RATE = 100.0
SET_UP_BALANCER = [
    "apt install -y haproxy ./gossip_*.deb ./gossip-lb_*.deb",
    "install -m 600 gossip.key /etc/gossip/",
    """printf '[lb]\\nlisten = [":80"]\\nhealth_check = "/"\\ntake_over = true\\n' >/etc/gossip/lb.toml""",
    "systemctl enable --now haproxy gossip-lb",
]
SET_UP_WEB = [
    "apt install -y ./gossip_*.deb",
    "install -m 600 gossip.key /etc/gossip/",
    """printf 'retry_join = ["lb-1"]\\nservices = { web = 80 }\\n' >/etc/gossip/agent.toml""",
    "systemctl enable --now gossip-agent",
]


@pytest.fixture(
    params=["bookworm", *(pytest.param(suite, marks=pytest.mark.soak) for suite in ("bullseye", "trixie"))],
)
def site(request: pytest.FixtureRequest, packages: Path) -> Iterator[tuple[Host, Host]]:
    """A load balancer host and a web server host of one Debian suite, with the packages not yet installed."""
    image = build_bare_host(request.param)
    # The HAProxy of Debian 11 is too old for gossip-lb.
    other = build_bare_host("bookworm") if request.param == "bullseye" else image
    mount = ("-v", f"{packages}:{FOLDER}:ro")
    with hosts(f"{PREFIX}-{os.getpid()}-{request.param}", image) as made:
        yield made.boot("lb-1", *mount, image=other), made.boot("web-1", *mount)


def files(host: Host) -> set[str]:
    """Return the paths of all files, except those that the system itself maintains."""
    own = " ".join(
        f"-path {path} -prune -o" for path in ("/var/log", "/var/lib/dpkg", "/var/cache", "/var/lib/apt")
    )
    return set(host.sh(f"find / -xdev {own} -print").splitlines())


def test_install_upgrade_downgrade_and_removal_drop_no_requests(
    site: tuple[Host, Host], packages: Path
) -> None:
    balancer, web = site
    balancer.sh("systemctl enable -q --now haproxy")
    web.sh("systemctl enable -q --now nginx")
    before = {host: files(host) for host in (balancer, web)}
    subprocess.run(
        "umask 077; head -c 32 /dev/urandom | base64 >gossip.key", shell=True, cwd=packages, check=True
    )
    run_commands(balancer, SET_UP_BALANCER)
    run_commands(web, SET_UP_WEB)
    eventually(lambda: "web-1" in balancer.sh("gossip-lb status"), what="the web server is in use")
    web.sh("gossip deploy --release v1 -- systemctl restart nginx")

    haproxy = balancer.pid("haproxy")
    with requests((balancer.address, 80), RATE) as tally:
        for folder in (f"{FOLDER}/newer", FOLDER):
            for host in (balancer, web):
                install_version(host, folder)
            eventually(lambda: are_members(balancer, web), what="both are back")
        key = balancer.sh("gossip keygen")
        for host in (balancer, web):
            host.sh(f"(umask 077; echo {key} >/etc/gossip/gossip.key); systemctl restart 'gossip-*'")
        eventually(lambda: are_members(balancer, web), what="both are back, with another key")
        balancer.sh("apt-get remove -qq -y gossip-lb gossip", INSTALL_TIMEOUT)
        for host in (balancer, web):
            host.sh("rm /etc/gossip/*.toml")  # a purge keeps the files that the operator created
        web.sh("apt-get purge -qq -y gossip", INSTALL_TIMEOUT)
        balancer.sh("apt-get purge -qq -y gossip-lb gossip", INSTALL_TIMEOUT)
        # The remaining haproxy.cfg does not depend on any removed file.
        balancer.sh(f"haproxy -c -q -f /etc/haproxy/haproxy.cfg; kill -USR2 {haproxy}")
        seen = tally.answered
        eventually(lambda: tally.answered > seen + RATE, what="it serves after a reload")
    assert tally.failed == 0, tally.failures
    assert tally.answered > RATE
    assert balancer.pid("haproxy") == haproxy
    kept = {path for path in files(balancer) if path.startswith("/etc/haproxy/haproxy.cfg.bak-")}
    kept.add("/etc/haproxy/.lb.wait.lua")  # haproxy.cfg loads this script
    assert files(balancer) - kept == before[balancer]
    assert files(web) == before[web]
