"""Builds one version's images, runs its README's site, and stores the results."""

import os
import sys
import time
from contextlib import redirect_stdout
from pathlib import Path
from tempfile import TemporaryDirectory

import msgspec

from benchmarks.scorecard.figures import Card, Step
from benchmarks.scorecard.steps import REPLICAS, build_releases, run_step
from tests.e2e.containers.build import PREFIX
from tests.e2e.containers.engine import BUILD_TIMEOUT, ComposeSite, Images, install_compose_v2, run
from tests.e2e.containers.readme_site import Shop, build_django, write_django_shop


class Site:
    """The README's site of the version in the directory `clone`."""

    def __init__(self, name: str, clone: Path) -> None:
        """Build the version's images with its own script."""
        self._name, self._clone = name, clone
        self._images = Images(f"{PREFIX}-{name}")
        self._images.bootstrap()
        self._images.bootstrap("trixie")
        run([f"{clone}/images/build"], env=self._images.environment, timeout=2 * BUILD_TIMEOUT)
        self._django = build_django(self._images)

    def measure(self, steps: list[Step], results: Path) -> None:
        """Run `steps`. Write the figures and the containers' logs into the directory `results`."""
        started = time.monotonic()
        with (
            TemporaryDirectory() as home,
            (results / f"{self._name}.log").open("w") as log,
            redirect_stdout(log),
            ComposeSite(f"{self._images.prefix}-{os.getpid()}", self._images) as project,
        ):
            project.use_plugin(install_compose_v2(Path(home, "docker")))
            folder = Path(home, "shop")
            write_django_shop(folder, self._django, self._clone)
            shop = Shop(project, self._images, folder, self._clone)
            shop.start(REPLICAS)
            build_releases(shop)
            card = load_card(results, self._name)
            for step in steps:
                card[step] = run_step(shop, step)
                store_card(results, self._name, card)
                print(f"{time.monotonic() - started:4.0f} s  {self._name}: {step}", file=sys.stderr)


def load_card(results: Path, name: str) -> Card:
    """Return a site's stored figures, which are empty if the site has not run."""
    file = results / f"{name}.json"
    return msgspec.json.decode(file.read_bytes(), type=Card) if file.exists() else {}


def store_card(results: Path, name: str, card: Card) -> None:
    """Replace a site's stored figures."""
    (results / f"{name}.json").write_bytes(msgspec.json.format(msgspec.json.encode(card)))
