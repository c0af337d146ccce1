"""``python -m benchmarks.containers``: measure each setup in turn on one Docker daemon, and print a table."""

import argparse
import time

from benchmarks.containers.contender import Contender, build
from benchmarks.containers.trial import Row, memory, rows, wait_until_serving
from tests.e2e.containers.engine import Images, docker
from tests.e2e.containers.site import names

PREFIX = "gossip-bench"
RATE = 200.0


def main() -> None:
    """Build the images, measure each setup, and print the tables."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rate", type=float, default=RATE, help="requests per second [default: %(default)s]")
    parser.add_argument("--only", default="", help="comma-separated names of setups  [default: all]")
    parser.add_argument("--quick", action="store_true", help="only scale up and down")
    options = parser.parse_args()
    rate = options.rate
    images = Images(PREFIX)
    chosen = options.only.split(",") if options.only else None
    contenders = [each for each in build(images) if chosen is None or each.name in chosen]
    print("| image | size |\n|---|---|")
    for image in (
        "python:3.11-slim-bookworm",
        *sorted({c.web for c in contenders} | {c.haproxy for c in contenders}),
    ):
        size = int(docker("image", "inspect", "-f", "{{.Size}}", image)) / 1e6
        print(f"| {image.removeprefix(PREFIX + '-')} | {size:.0f} MB |")
    print("\n| | | right after | failed | slowest | reloads |\n|---|---|---|---|---|---|")
    for contender in contenders:
        measure_contender(contender, images, rate, is_quick=options.quick)


def measure_contender(contender: Contender, images: Images, rate: float, *, is_quick: bool = False) -> None:
    """Measure one setup, and print each table row as soon as it is available."""
    with contender.site(f"{PREFIX}-{project_name(contender)}", images) as site:
        began = time.monotonic()
        site.up(web=5)
        wait_until_serving(site, lambda: names(site))
        print(f"| {contender.name} | `up` with five | {time.monotonic() - began:.1f} s | | | |", flush=True)
        time.sleep(5)
        web, balancer = memory(site.containers("web")), memory(site.containers("haproxy"))
        print(f"| {contender.name} | memory: web, balancer | {web:.1f}, {balancer:.1f} MiB | | | |")
        site.up(web=2)
        wait_until_serving(site, lambda: names(site))
        for row in rows(site, rate):
            print(format_row(contender, row), flush=True)
            if is_quick and row.what.startswith("scale 10"):
                return


def project_name(contender: Contender) -> str:
    """Return the setup's name in a form that is valid as a Compose project name."""
    return "".join(letter for letter in contender.name.lower() if letter.isalnum())


def format_row(contender: Contender, row: Row) -> str:
    """Format one row of the table."""
    right = "not in 90 s" if row.right is None else f"{row.right:.1f} s"
    failed = f"{row.failed} of {row.sent:,} | {row.slowest:.2f} s"
    return f"| {contender.name} | {row.what} | {right} | {failed} | {row.reloads} |"


if __name__ == "__main__":
    main()
