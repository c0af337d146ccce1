"""``python -m benchmarks.container``: measure what the manual's two lines cost a container.

It compares the tests' busybox image with and without the agent.

- Size: the difference between the images, uncompressed.
- Memory: the private dirty pages of the parent and the agent, in an encrypted cluster with a load balancer.
- Start: the time from the entrypoint's ``exec`` until the application runs, in a new container each time.
  Docker's own start takes far longer and varies more, so the clock starts inside the container.
"""

import os
import re
import time
from statistics import median

from tests.e2e.containers.build import PREFIX, RUN, build_application, build_site, build_with_agent
from tests.e2e.containers.engine import ComposeSite, Container, Images, docker
from tests.e2e.containers.own_images import COMPOSE_FILE, SERVICE, run_once, scale

APPLICATION = "busybox"
STARTS = 15
CONTAINERS = 3
REST = 10.0
"""Seconds in rotation after which memory is read."""
CLOCK = "echo $EPOCHREALTIME"
MEMORY = "for pid in $(pidof gossip-runtime); do cat /proc/$pid/smaps_rollup; done"


def image_megabytes(image: str) -> float:
    """Return the size of an image."""
    return int(docker("inspect", "-f", "{{.Size}}", image)) / 1e6


def start_milliseconds(image: str, *entrypoint: str) -> float:
    """Return how long `entrypoint` takes to start a shell."""
    timed = ("-c", f'{CLOCK}; exec "$@"', "-", *entrypoint, "sh", "-c", CLOCK)
    _, output, _ = run_once("none", *SERVICE, "--entrypoint=sh", image, *timed)
    began, started = map(float, output.split())
    return 1000 * (started - began)


def private_megabytes(container: Container) -> float:
    """Return the private memory of the parent and the agent."""
    parent, agent = map(int, re.findall(r"Private_Dirty: +(\d+)", container.execute("sh", "-c", MEMORY)))
    return (parent + agent) * 1024 / 1e6


def memory_in_rotation(images: Images, image: str) -> list[float]:
    """Run a site, and return each container's `private_megabytes`."""
    files = (COMPOSE_FILE, "tests/e2e/containers/internal.yaml")
    site = ComposeSite(f"{PREFIX}-benchmark", images, files)
    site.environment |= {"APP_IMAGE": image, "GOSSIP_SERVICES": "web=8000"}
    try:
        containers = scale(site, CONTAINERS)
        time.sleep(REST)
        return [private_megabytes(container) for container in containers]
    finally:
        site.remove()


def main() -> None:
    """Print what the agent adds."""
    images = build_site()
    plain, with_agent = build_application(images, APPLICATION), build_with_agent(images, APPLICATION)
    os.sync()  # pages of newly written files count as private until they are flushed to disk
    delays = [start_milliseconds(with_agent, *RUN) - start_milliseconds(plain) for _ in range(STARTS)]
    rows = (
        ("image size, MB", [image_megabytes(with_agent) - image_megabytes(plain)], 50),
        ("private memory per container, MB", memory_in_rotation(images, with_agent), 26),
        ("time until the application starts, ms", delays, 50),
    )
    print("| added by the agent | median | maximum | goal |\n|---|--:|--:|--:|")
    for name, values, goal in rows:
        print(f"| {name} | {median(values):.1f} | {max(values):.1f} | {goal} |")


if __name__ == "__main__":
    main()
