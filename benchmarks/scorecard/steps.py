"""What the operator does in each step."""

import time
from collections.abc import Callable
from functools import partial
from typing import NamedTuple

from msgspec.structs import replace

from benchmarks.scorecard.audience import Audience
from benchmarks.scorecard.cache import shared_cache
from benchmarks.scorecard.figures import CANARY_PERCENT, Figures, Step
from benchmarks.scorecard.websocket import open_websocket
from tests.e2e.containers.engine import EngineError, docker
from tests.e2e.containers.readme_site import Shop

RELEASES = "1", "2", "bad-basket"
REPLICAS = 3
MAX_QUIET_KILLS = 3
NOTICEABLE_STALL = 2.0
CANARY_SERVICE = """services:
  canary:
    extends: {{file: compose.yaml, service: web}}
    image: {image}
    environment: {{GOSSIP_SERVICES: web=8000@{percent}%}}
    deploy: {{replicas: 1}}
"""


class Plan(NamedTuple):
    """A step's action, and the site that it starts from."""

    action: Callable[[Shop], Figures]
    replicas: int = REPLICAS
    release: str = "1"


def run_step(shop: Shop, step: Step) -> Figures:
    """Prepare the site for `step`, whichever step ran before, and measure the step."""
    plan = PLANS[step]
    _use_release(shop, plan.release)
    _up(shop, plan.replicas)
    return plan.action(shop)


def _image(shop: Shop) -> str:
    return f"{shop.site.name}-web"


def build_releases(shop: Shop) -> None:
    """Build an image for each release. A build between steps would slow down the other site's step."""
    for release in RELEASES:
        shop.build(release)
        docker("tag", _image(shop), f"{_image(shop)}-{release}")


def _use_release(shop: Shop, release: str) -> None:
    """Give new containers `release`."""
    docker("tag", f"{_image(shop)}-{release}", _image(shop))


def _up(shop: Shop, replicas: int) -> None:
    shop.type(f"docker compose up -d --scale web={replicas} web")
    shop.wait_for_servers(replicas)


def _scale(replicas: int, shop: Shop) -> Figures:
    with Audience(shop).browsing() as audience:
        _up(shop, replicas)
        audience.watch_shares()
    return audience.figures()


def _restart(command: str, shop: Shop) -> Figures:
    with Audience(shop).browsing() as audience:
        shop.type(command)
        shop.wait_for_servers(REPLICAS)
        audience.watch_shares()
    return audience.figures()


def _kill(shop: Shop) -> Figures:
    with Audience(shop).browsing() as audience:
        audience.one_tab.wait_for_pages(1)
        shop.site.containers("web")[0].kill()
        audience.watch_shares()
    return audience.figures()


def _quiet_kill(shop: Shop) -> Figures:
    """Kill a container while all visitors read, so that no request finds its port closed."""
    for _ in range(MAX_QUIET_KILLS):
        audience = Audience(shop)
        audience.one_tab.click()
        shop.site.containers("web")[0].kill()
        audience.one_tab.click()
        figures = audience.figures()
        if figures.stall > NOTICEABLE_STALL or figures.failures:
            break
        # By chance, a health check has found the closed port before the container's address vanished.
        _up(shop, REPLICAS)
    return figures


def _canary(shop: Shop) -> Figures:
    _use_release(shop, "2")
    shop.append("canary.yaml", CANARY_SERVICE.format(image=_image(shop), percent=CANARY_PERCENT))
    compose = "docker compose -f compose.yaml -f canary.yaml"
    with Audience(shop).browsing() as audience:
        shop.type(f"{compose} up -d canary")
        shop.wait_for_servers(REPLICAS + 1)
        audience.watch_shares()
        canary = shop.site.container("canary")
        shop.type(f"{compose} rm -sf canary")
    return replace(audience.figures(), canary_share=audience.share_of(canary.id))


def _update(release: str, shop: Shop) -> Figures:
    _use_release(shop, release)
    with Audience(shop).browsing() as audience:
        started = time.monotonic()
        is_stopped = not _passes_soak(shop)
        seconds = time.monotonic() - started
        if len(shop.site.containers("web")) > 1:
            audience.watch_shares()
    return replace(audience.figures(), update_seconds=seconds, is_update_stopped=is_stopped)


def _update_with_websocket(shop: Shop) -> Figures:
    """Replace a container whose drain can only time out."""
    with open_websocket(shop.site.address()):
        return _update("2", shop)


def _passes_soak(shop: Shop) -> bool:
    try:
        shop.update()
    except EngineError as error:
        if "the soak failed" in str(error):
            return False
        raise
    return True


PLANS = {
    Step.CACHE: Plan(shared_cache),
    Step.SCALE_UP: Plan(partial(_scale, 2 * REPLICAS)),
    Step.SCALE_DOWN: Plan(partial(_scale, REPLICAS), replicas=2 * REPLICAS),
    Step.RESTART: Plan(partial(_restart, "docker compose restart web")),
    Step.RECREATE: Plan(partial(_restart, "docker compose up -d --force-recreate web")),
    Step.KILL: Plan(_kill),
    Step.QUIET_KILL: Plan(_quiet_kill),
    Step.CANARY: Plan(_canary),
    Step.UPDATE: Plan(partial(_update, "2")),
    Step.ROLLBACK: Plan(partial(_update, "1"), release="2"),
    Step.BAD_RELEASE: Plan(partial(_update, "bad-basket")),
    Step.UPDATE_ONE: Plan(partial(_update, "2"), replicas=1),
    Step.ROLLBACK_ONE: Plan(partial(_update, "1"), replicas=1, release="2"),
    Step.WEBSOCKET: Plan(_update_with_websocket, replicas=1),
}
