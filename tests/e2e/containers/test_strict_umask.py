"""Soak test: images that are built from a checkout with umask 027 run as user 1000."""

import shutil

import pytest

from tests.e2e.containers.engine import ROOT, Standalone, run
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.soak, pytest.mark.timeout(1200)]

COPIED = ("gossip", "lb", "images/haproxy", "images/web")
"""What reaches the final images. The build scripts keep their modes, so that the slow layers stay cached."""


@pytest.mark.parametrize("target", ["haproxy", "web"])
def test_image_becomes_healthy(images, standalone_network, tmp_path, target):
    for name in ("gossip", "lb", "images", "deploy/package"):
        shutil.copytree(ROOT / name, tmp_path / name)
    for name in ("LICENSE", ".dockerignore"):
        shutil.copy(ROOT / name, tmp_path)
    run(["chmod", "-R", "g-w,o=", *(str(tmp_path / name) for name in COPIED)])
    image = images.build(target, tag=f"{images.prefix}-strict-{target}", context=str(tmp_path))
    with Standalone(standalone_network, image, standalone_network).start() as container:
        eventually(lambda: container.health == "healthy", 120, lambda: container.logs)
