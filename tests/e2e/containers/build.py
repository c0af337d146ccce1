"""Builds the tests' container images from this checkout.

``python -m tests.e2e.containers.build`` builds them in advance, while other tests run. The container tests
then find every layer in the cache.
"""

import hashlib

from tests.e2e.containers.engine import ROOT, Images, missing

PREFIX = "gossip-test-" + hashlib.sha256(str(ROOT).encode()).hexdigest()[:8]
"""The prefix of image names, which differs between checkouts."""


def build_site() -> Images:
    """Build the images that a site of containers needs."""
    images = Images(PREFIX)
    images.bootstrap()
    images.build("web")
    images.build("haproxy")
    return images


def build_host(images: Images) -> str:
    """Build the image of a host with systemd, and return its name."""
    agent = images.build("agent")
    return images.build(
        "",
        *("--build-arg", f"AGENT={agent}"),
        tag=f"{images.prefix}-host",
        file="tests/e2e/containers/host.Dockerfile",
        context="deploy/systemd",
    )


def build_bare_host(suite: str, target: str = "bare") -> str:
    """Build the image of a Debian host with systemd but without gossip, and return its name.

    The target `managed` adds what Ansible needs.
    """
    images = Images(PREFIX)
    images.bootstrap(suite)
    return images.build(
        target,
        *("--build-arg", f"BASE=debian:{suite}-slim"),
        tag=f"{PREFIX}-{target}-{suite}",
        file="tests/e2e/containers/host.Dockerfile",
        context="deploy/systemd",
    )


def build_reference_host() -> str:
    """Build the image of a bare host with the reference site's third-party programs, and return its name."""
    images = Images(PREFIX)
    images.bootstrap()
    return images.build(
        "",
        *("--build-arg", f"BASE={build_bare_host('bookworm', 'managed')}"),
        tag=f"{PREFIX}-reference",
        file="tests/e2e/containers/reference.Dockerfile",
        context="deploy/systemd",
    )


if __name__ == "__main__" and not missing():
    build_host(build_site())
    build_reference_host()
