"""A load balancer's container serves again after a restart, even if its haproxy.cfg is broken or outdated."""

from collections.abc import Callable, Iterator

import pytest

from tests.e2e.containers.engine import ComposeSite, docker
from tests.e2e.containers.site import is_served_by, load_on, names
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.soak, pytest.mark.timeout(900)]

CONFIG, GOOD = "/run/haproxy/haproxy.cfg", "/run/haproxy/.lb.good"


@pytest.fixture
def site(new_site: Callable[..., ComposeSite]) -> Iterator[ComposeSite]:
    with new_site() as made:
        made.up(web=2)
        eventually(lambda: is_served_by(made, names(made)), what="both web containers serve")
        yield made


def test_balancer_with_a_broken_file_starts_with_the_last_good_one(site: ComposeSite) -> None:
    balancer = site.container("haproxy")
    eventually(lambda: balancer.execute("cmp", CONFIG, GOOD) == "", what="the last good file is there")
    balancer.execute("sh", "-c", f"echo nonsense >>{CONFIG}")
    balancer.kill()
    docker("start", balancer.id)
    eventually(lambda: is_served_by(site, names(site)), what="the site is back")
    eventually(
        lambda: balancer.execute("sh", "-c", f"ls {CONFIG}.edited-*"), what="gossip-lb has seen the edit"
    )
    eventually(lambda: balancer.execute("cmp", CONFIG, GOOD) == "", what="the file is repaired")
    assert "nonsense" in balancer.execute("sh", "-c", f"cat {CONFIG}.edited-*")


def test_balancer_whose_file_names_a_server_that_is_gone_fails_no_request(site: ComposeSite) -> None:
    balancer, (gone, *_) = site.container("haproxy"), site.containers("web")
    balancer.stop()
    gone.kill()
    docker("start", balancer.id)
    eventually(lambda: is_served_by(site, names(site)), what="the site is back")
    with load_on(site.address()) as load:  # the address may have changed
        load.wait_for(150)
    assert load.problems == {}
