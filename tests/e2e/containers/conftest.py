"""Fixtures: images and packages are built once per session, and sites are started per test or module."""

import fcntl
import itertools
import os
import shutil
import subprocess
import tempfile
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest

from tests.e2e.containers.build import PREFIX, build_site
from tests.e2e.containers.engine import (
    COMPOSE_V2,
    ROOT,
    ComposeSite,
    Images,
    Standalone,
    install_compose_v2,
    internal_network,
    run,
)
from tests.e2e.containers.package_site import Site, install_site
from tests.e2e.containers.site import is_served_by, names
from tests.support.abilities import require
from tests.support.waiting import eventually

_counter = itertools.count()
NEWER = "99.0+gnewer"


@pytest.fixture(scope="session")
def images() -> Images:
    """The images of a site, built from this checkout."""
    return build_site()


@pytest.fixture(scope="session")
def new_site(images: Images) -> Callable[..., ComposeSite]:
    """Return a site with a unique name."""

    def make(*files: str) -> ComposeSite:
        name = f"{PREFIX}-{os.getpid()}-{next(_counter)}"
        return ComposeSite(
            name, images, (*(files or ("compose.yaml",)), "tests/e2e/containers/internal.yaml")
        )

    return make


@pytest.fixture(scope="session")
def compose_v2(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> str:
    """A value for DOCKER_CONFIG with which ``docker compose`` is the one from ``make system-peers``."""
    require(str(COMPOSE_V2), request.config)
    return install_compose_v2(tmp_path_factory.mktemp("docker"))


@pytest.fixture(scope="session")
def shared_site(new_site: Callable[..., ComposeSite]) -> Iterator[ComposeSite]:
    """One HAProxy and two web containers for the whole session."""
    with new_site() as made:
        made.up(web=2)
        yield made


@pytest.fixture
def site(shared_site: ComposeSite) -> ComposeSite:
    """The shared site, with any containers that an earlier test stopped running again."""
    shared_site.start_stopped()
    eventually(lambda: is_served_by(shared_site, names(shared_site)), 60, "both web containers serve")
    return shared_site


@pytest.fixture(scope="session")
def standalone_network(new_site: Callable[..., ComposeSite]) -> Iterator[str]:
    """A network for standalone containers."""
    with internal_network(new_site().name) as network:
        yield network


@pytest.fixture(scope="module")
def sole_user_of_labels() -> Iterator[None]:
    """Keep other modules from using the label ``gossip.service`` on this machine's Docker daemon.

    An agent with ``--docker`` sees every labelled container, so it would log or advertise another test's.
    """
    with Path(tempfile.gettempdir(), f"gossip-test-labels-{os.getuid()}.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        yield


@pytest.fixture
def starter(images: Images, standalone_network: str) -> Callable[[str], Standalone]:
    """Return a launcher for standalone containers of a target in images/Dockerfile."""
    return lambda target: Standalone(standalone_network, f"{images.prefix}-{target}", standalone_network)


@pytest.fixture
def standalone(starter: Callable[[str], Standalone]) -> Standalone:
    """A launcher for standalone web containers."""
    return starter("web")


def repack(package: Path, version: str, folder: Path) -> None:
    """Repack a package with another version number, so that installing it is a real upgrade."""
    tree = folder / "tree"
    subprocess.run(["dpkg-deb", "-R", package, tree], check=True)
    control = tree / "DEBIAN" / "control"
    old = package.name.split("_")[1]
    control.write_text(control.read_text().replace(old, version))
    for stored in tree.rglob("gossip/version.txt"):
        stored.write_text(version)
    subprocess.run(["dpkg-deb", "--root-owner-group", "-Znone", "-b", tree, folder], check=True)
    shutil.rmtree(tree)


@pytest.fixture(scope="session")
def packages(request: pytest.FixtureRequest, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """A directory with both packages, and a copy of both with a higher version."""
    require("amd64", request.config)
    require("micromamba", request.config)
    folder = tmp_path_factory.mktemp("packages")
    run(["make", "-s", "package"], timeout=600)
    version = run([".venv/bin/gossip", "--version"]).splitlines()[0]
    (folder / "newer").mkdir()
    for name in ("gossip", "gossip-lb"):
        built = ROOT / "dist" / f"{name}_{version}_amd64.deb"
        shutil.copy(built, folder)
        repack(built, NEWER, folder / "newer")
    return folder


@pytest.fixture
def released_site(packages: Path) -> Iterator[Site]:
    """A site with the packages of an earlier release; those of this checkout are in /current."""
    if not (released := os.environ.get("RELEASED_PACKAGES")):
        pytest.skip("RELEASED_PACKAGES IS NOT SET: the folder dist of a release, after `make package`")
    yield from install_site("released", Path(released).resolve(), "-v", f"{packages}:/current:ro")
