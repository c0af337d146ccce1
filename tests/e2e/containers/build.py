"""Builds the tests' container images from this checkout.

``python -m tests.e2e.containers.build`` builds them in advance, while other tests run. The container tests
then find every layer in the cache.
"""

import hashlib
import json
from functools import cache
from pathlib import Path
from tempfile import TemporaryDirectory

from tests.e2e.containers.engine import ROOT, Images, docker, missing

PREFIX = "gossip-test-" + hashlib.sha256(str(ROOT).encode()).hexdigest()[:8]
"""The prefix of image names, which differs between checkouts."""
APPLICATIONS = "tests/applications/own_images"
MUSL_TARGETS = {"scratch": "empty", "busybox": "busybox"}
RUN = ("/opt/gossip/bin/gossip", "run", "--")


def build_site() -> Images:
    """Build the images that a site of containers needs."""
    images = Images(PREFIX)
    images.bootstrap()
    images.bootstrap("trixie")
    images.build("web")
    images.build("haproxy")
    return images


@cache
def build_agent(images: Images) -> str:
    """Build the image that provides /opt/gossip, and return its name."""
    return images.build("agent")


@cache
def build_application(images: Images, name: str) -> str:
    """Build an imitation of an official image, without the agent, and return its name."""
    target = MUSL_TARGETS.get(name, "")
    file = f"{APPLICATIONS}/{'musl' if target else name}.Dockerfile"
    return images.build(target, tag=f"{images.prefix}-plain-{name}", file=file, context=APPLICATIONS)


@cache
def build_with_agent(images: Images, name: str) -> str:
    """Add the manual's two lines to an application's image, and return the new image's name."""
    base = build_application(images, name)
    config = json.loads(docker("inspect", "-f", "{{json .Config}}", base))
    lines = [
        f"FROM {base}",
        "COPY --from=gossip-agent /opt/gossip /opt/gossip",
        f"ENTRYPOINT {json.dumps([*RUN, *(config.get('Entrypoint') or ())])}",
    ]
    if config.get("Cmd"):
        lines.append(f"CMD {json.dumps(config['Cmd'])}")
    return build_dockerfile(images, f"own-{name}", "\n".join(lines))


def build_dockerfile(images: Images, name: str, text: str) -> str:
    """Build a user's Dockerfile with this checkout's ``gossip-agent``, and return the image's name."""
    with TemporaryDirectory() as context:
        file = Path(context, "Dockerfile")
        file.write_text(text.replace("--from=gossip-agent", f"--from={build_agent(images)}"))
        return images.build("", tag=f"{images.prefix}-{name}", file=str(file), context=context)


def build_host(images: Images) -> str:
    """Build the image of a host with systemd, and return its name."""
    agent = build_agent(images)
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
    site_images = build_site()
    build_host(site_images)
    for application in MUSL_TARGETS:
        build_with_agent(site_images, application)
    build_reference_host()
