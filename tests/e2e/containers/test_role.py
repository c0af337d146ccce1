"""Installs, reruns and upgrades a site with `ansible-playbook` on Debian hosts."""

import hashlib
import os
import re
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.containers.build import PREFIX, build_bare_host
from tests.e2e.containers.engine import ROOT, Images, run
from tests.e2e.containers.hosts import Host, hosts, play
from tests.e2e.containers.load import requests
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.timeout(900)]

RATE = 100.0
REPOSITORY = "/repository"
IN_MEMORY = ("--tmpfs", "/usr/lib/gossip:exec,mode=755")
"""Some storage drivers are slow with thousands of files. test_package.py covers installation on disk."""


def version_in(folder: Path) -> str:
    """Return the version of the packages in a folder."""
    (package,) = folder.glob("gossip_*.deb")
    return package.name.split("_")[1]


def index(folder: Path) -> None:
    """Turn a directory of packages into an apt repository."""
    entries = []
    for package in folder.glob("*.deb"):
        digest = hashlib.sha256(package.read_bytes()).hexdigest()
        place = f"Filename: ./{package.name}\nSize: {package.stat().st_size}\nSHA256: {digest}\n"
        entries.append(run(["dpkg-deb", "-f", str(package)]) + f"\n{place}")
    (folder / "Packages").write_text("\n".join(entries))


def play_site(site: list[Host], folder: Path, *settings: str) -> list[int]:
    """Run the play, and return for each host how many tasks have changed something."""
    inventory = shutil.copy(ROOT / "deploy/ansible/inventory.yaml", folder)
    shutil.copy(Images.key, folder / "gossip.key")
    options = [part for text in settings for part in ("-e", text)]
    said = play("site", {"balancers": site[:1], "web": site[1:]}, folder, "-i", str(inventory), *options)
    return [int(count) for count in re.findall(r"changed=(\d+)", said)]


@pytest.fixture(scope="module")
def files(packages: Path) -> tuple[str, str]:
    """The variables that install the older packages from this machine."""
    return f"gossip_folder={packages}", f"gossip_version={version_in(packages)}"


@pytest.fixture(scope="module")
def site(packages: Path, files: tuple[str, str], tmp_path_factory) -> Iterator[list[Host]]:
    """A load balancer and two web servers set up by the play. Their apt repository has newer packages."""
    index(packages / "newer")
    with hosts(f"{PREFIX}-{os.getpid()}-role", build_bare_host("bookworm", "managed")) as made:
        for name in ("lb-1", "web-1", "web-2"):
            host = made.boot(name, *IN_MEMORY, "-v", f"{packages / 'newer'}:{REPOSITORY}:ro")
            host.sh("rm -rf /etc/apt/sources.list*")
            host.write("/etc/apt/sources.list", f"deb [trusted=yes] file:{REPOSITORY} ./\n")
        for host in made.all[1:]:
            host.sh("systemctl enable -q --now nginx")
        assert all(play_site(made.all, tmp_path_factory.mktemp("play"), *files))
        yield made.all


def test_play_installs_a_site_and_is_idempotent(
    site: list[Host], files: tuple[str, str], tmp_path: Path
) -> None:
    def status() -> str:
        return site[0].sh("gossip-lb status")

    eventually(
        lambda: len(re.findall(r" alive +UP ", status())) == 2, what=lambda: f"two UP servers: {status()}"
    )
    with requests((site[0].address, 80), RATE) as tally:
        assert play_site(site, tmp_path, *files) == [0, 0, 0]
    assert tally.failed == 0, tally.failures
    assert tally.answered > RATE
    assert {host.sh("stat -c '%U %a' /etc/gossip/gossip.key") for host in site} == {"root 600"}


@pytest.mark.soak
def test_play_upgrades_from_a_repository_without_failed_requests(
    site: list[Host], packages: Path, tmp_path: Path
) -> None:
    haproxy = site[0].pid("haproxy")
    with requests((site[0].address, 80), RATE) as tally:
        assert play_site(site, tmp_path) == [1, 1, 1]
        eventually(lambda: list(site[0].statuses().values()) == ["alive"] * 3, what="all are back")
    assert tally.failed == 0, tally.failures
    assert tally.answered > RATE
    assert site[0].pid("haproxy") == haproxy
    newer = version_in(packages / "newer")
    assert {host.sh("gossip --version").splitlines()[0] for host in site} == {newer}
