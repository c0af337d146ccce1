"""After an update of the README's site has stopped, the command that it prints restores the previous release.

test_readme_site.py rolls back a finished update.
"""

import os
import signal
from collections.abc import Iterator

import pytest

from tests.e2e.containers.engine import EngineError
from tests.e2e.containers.readme_site import Shop, advised_command, build_django, write_django_shop
from tests.e2e.containers.site import names

pytestmark = [pytest.mark.docker, pytest.mark.soak, pytest.mark.timeout(900)]

REPLICAS = 3


@pytest.fixture
def shop(new_site, images, compose_v2, tmp_path) -> Iterator[Shop]:
    write_django_shop(tmp_path / "shop", build_django(images))
    with new_site() as site:
        site.use_plugin(compose_v2)
        made = Shop(site, images, tmp_path / "shop")
        made.start(REPLICAS)
        yield made


def served_releases(shop: Shop) -> list[str]:
    """Return the release of each container, according to its responses to new visitors."""
    visitors = shop.visitors()
    visitors.click()
    releases = {response.container: response.release for response in visitors.responses}
    assert releases.keys() == names(shop.site)
    return sorted(releases.values())


def reject_update(shop: Shop) -> str:
    """Deploy a release that fails its check, and return the output."""
    shop.build("bad-page")
    with pytest.raises(EngineError, match=f"stopped after replacing 0 of {REPLICAS}") as failure:
        shop.update("--wait 20s")
    return str(failure.value)


def interrupt_update(shop: Shop) -> str:
    """Deploy release 2, end the update during its first removal, and return the remaining output."""
    shop.build("2")
    with shop.spawn(f"exec {shop.update_command}") as update:
        assert any("removing the old container" in line for line in update.stderr)
        os.kill(update.pid, signal.SIGTERM)
        return update.stderr.read()


def test_rejected_image_is_not_started_by_a_later_up(shop, show):
    old = names(shop.site)
    with shop.visitors() as visitors:
        output = reject_update(shop)
        show(output)
        shop.type(advised_command(output))
        shop.type("docker compose up -d")
    assert (visitors.failures, visitors.broken_pages) == ({}, 0)
    assert names(shop.site) == old
    assert served_releases(shop) == ["1", "1", "1"]


@pytest.mark.parametrize("is_retried", [False, True], ids=["once", "retried"])
def test_update_that_stopped_halfway_is_rolled_back_in_all_containers(shop, show, is_retried):
    with shop.visitors() as visitors:
        output = interrupt_update(shop)
        if is_retried:
            output = reject_update(shop)
        show(output)
        assert served_releases(shop) == ["1", "1", "2"]
        shop.type(advised_command(output))
    assert (visitors.failures, visitors.broken_pages) == ({}, 0)
    assert served_releases(shop) == ["1", "1", "1"]
