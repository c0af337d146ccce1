"""The arm64 packages, built on amd64, work under QEMU.

QEMU is unpacked and started explicitly, because installing it would register binfmt handlers on this machine.
"""

import subprocess
from pathlib import Path

import pytest

from gossip.version import build
from tests.support.agents import OURS, SERF
from tests.support.http_client import urlopen
from tests.support.load import HTTP_PORT
from tests.support.paths import ROOT
from tests.support.site import APPLICATION_PORT, STATIC
from tests.support.waiting import TIMEOUT, eventually

pytestmark = [
    pytest.mark.soak,
    pytest.mark.needs("amd64", "apt-get", "micromamba"),
    pytest.mark.timeout(1200),
]

EMULATOR = ("qemu-user", "qemu-user-static")  # from Debian 13, the second has only links to the first
LIBRARIES = ("libc6-arm64-cross", "libgcc-s1-arm64-cross", "libstdc++6-arm64-cross")
ELF_MACHINE, AARCH64 = slice(18, 20), b"\xb7\x00"


def output_of(*command, cwd=ROOT):
    return subprocess.check_output(command, cwd=cwd, text=True).strip()


@pytest.fixture(scope="module")
def unpacked(tmp_path_factory) -> Path:
    folder = tmp_path_factory.mktemp("arm64")
    output_of("make", "package", "ARCH=arm64")
    for name in ("gossip", "gossip-lb"):
        package = f"dist/{name}_{build()}_arm64.deb"
        assert output_of("dpkg-deb", "--field", package, "Architecture") == "arm64"
        output_of("dpkg-deb", "--extract", package, folder)
    return folder


@pytest.fixture(scope="module")
def python(unpacked, tmp_path_factory) -> tuple[str, ...]:
    """The command that runs the packaged interpreter."""
    folder = tmp_path_factory.mktemp("qemu")
    output_of("apt-get", "download", "-qq", *EMULATOR, *LIBRARIES, cwd=folder)
    for package in list(folder.glob("*.deb")):
        output_of("dpkg-deb", "--extract", package, folder)
    qemu = (f"{folder}/usr/bin/qemu-aarch64-static", "-L", f"{folder}/usr/aarch64-linux-gnu")
    return (*qemu, f"{unpacked}/usr/lib/gossip/bin/python3", "-IB")


def test_every_binary_is_for_arm64(unpacked):
    contents = (path.read_bytes() for path in unpacked.rglob("*") if path.is_file())
    assert {content[ELF_MACHINE] for content in contents if content.startswith(b"\x7fELF")} == {AARCH64}


def test_every_extension_module_finds_its_libraries(unpacked, python):
    modules = list(unpacked.glob("usr/lib/gossip/lib/python*/**/*.so"))
    assert modules
    output_of(*python, "-c", "import ctypes, sys; [*map(ctypes.CDLL, sys.argv[1:])]", *modules)


@pytest.mark.haproxy
@pytest.mark.serf
def test_both_programs_work_in_an_encrypted_cluster_with_amd64_and_serf(unpacked, python, site):
    gossip = (*python, f"{unpacked}/usr/bin/gossip")
    key = {"encrypt": output_of(*gossip, "keygen")}
    balancer = site.add_balancer(flags=key, program=(*python, f"{unpacked}/usr/bin/gossip-lb"))
    flags = key | {"service": None, "tag": f"svc.web={APPLICATION_PORT}"}
    programs = {"arm64": gossip, "amd64": OURS, "serf": SERF}
    for name, program in programs.items():
        site.add_host(name, flags, application=STATIC, program=program)

    eventually(lambda: all(host.members().keys() >= programs.keys() for host in site.hosts))
    eventually(lambda: all(f"server {name} " in balancer.config.read_text() for name in programs))

    def responding_host():
        with urlopen(f"http://{balancer.address}:{HTTP_PORT}/", TIMEOUT) as response:
            return response.read().decode()

    eventually(lambda: balancer.in_rotation() == {host.address for host in site.hosts}, what=balancer.log)
    eventually(lambda: {responding_host() for _ in programs} == set(programs))
