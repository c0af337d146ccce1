"""Probes for what a test may need from the machine. Tests declare their needs with ``pytest.mark.needs``."""

import os
import shutil
import socket
import subprocess
import sys
from collections.abc import Callable
from functools import cache
from pathlib import Path
from tempfile import gettempdir
from typing import NoReturn

import pytest

from tests.support.paths import ROOT
from tests.support.releases import LAST_RELEASE

NOBODY = 65534
CAP_NET_ADMIN = 12  # <linux/capability.h>


def _succeeds(*command: str, user: int | None = None) -> bool:
    try:
        return subprocess.run(command, capture_output=True, check=False, user=user).returncode == 0
    except OSError:
        return False


def _has_ipv6() -> bool:
    try:
        with socket.socket(socket.AF_INET6) as probe:
            probe.bind(("::1", 0))
    except OSError:
        return False
    return True


def _has_net_admin() -> bool:
    effective = Path("/proc/self/status").read_text().partition("CapEff:")[2].split()[0]
    return bool(int(effective, 16) & 1 << CAP_NET_ADMIN)


def _has_local_disk() -> bool:
    """FUSE and network file systems differ in change events, link counts and the length of names."""
    folder = Path(gettempdir())
    command = ["stat", "-f", "-c", "%T", folder, *folder.parents]  # a file watch covers the whole path
    kinds = subprocess.run(command, capture_output=True, text=True, check=False).stdout.split()
    return not any(kind.startswith(("fuse", "nfs", "smb", "cifs", "v9fs")) for kind in kinds)


def _has_docker() -> bool:
    from tests.e2e.containers.engine import missing

    return not missing()


ABILITIES: dict[str, tuple[Callable[[], bool], str]] = {
    "amd64": (lambda: os.uname().machine == "x86_64", "an amd64 machine"),
    "ipv6": (_has_ipv6, "an IPv6 loopback address"),
    "local_disk": (_has_local_disk, "a temporary directory that is not on FUSE or a network file system"),
    "root": (lambda: os.geteuid() == 0, "root"),
    "net_admin": (_has_net_admin, "CAP_NET_ADMIN"),
    "netns": (
        lambda: _succeeds("unshare", "--net", "--mount", "ip", "link", "set", "lo", "up"),
        "iproute2, and the right to create network and mount namespaces",
    ),
    "other_user": (
        lambda: _succeeds(sys.executable, "-c", "import gossip", user=NOBODY) and os.geteuid() == 0,
        "root, and a checkout that other users can read",
    ),
    "history": (
        lambda: _succeeds("git", f"--git-dir={ROOT}/.git", "cat-file", "-e", LAST_RELEASE),
        "git and a clone with the whole history",
    ),
    "docker": (_has_docker, "a Docker daemon and Compose"),
}
"""The probe and the description of each ability. Any other need is the name of a program."""

KERNEL_ABILITIES = frozenset({"amd64", "ipv6", "local_disk", "root", "net_admin", "netns", "other_user"})
"""The needs that no installation can meet. Their tests are skipped even with ``--require-programs``."""


@cache
def missing(need: str) -> str:
    """Return why the machine does not meet `need`, or "" if it does."""
    if need not in ABILITIES:
        return "" if shutil.which(need) else f"needs the program {need}"
    probe, description = ABILITIES[need]
    return "" if probe() else f"needs {description}"


def require(need: str, config: pytest.Config) -> None:
    """Skip the current test unless the machine meets `need`. With ``--require-programs``, fail instead."""
    if not (reason := missing(need)):
        return
    if need in KERNEL_ABILITIES:
        pytest.skip(reason)
    skip_or_fail(reason, config)


def skip_or_fail(reason: str, config: pytest.Config) -> NoReturn:
    """Skip the current test, whose program is missing. With ``--require-programs``, fail instead."""
    if config.getoption("--require-programs"):
        pytest.fail(reason, pytrace=False)
    pytest.skip(reason)
