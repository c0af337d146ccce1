"""The status names the containers of a Compose site."""

import re

import pytest

from tests.e2e.containers.engine import ComposeSite
from tests.support.waiting import Retry

pytestmark = [pytest.mark.docker, pytest.mark.timeout(600)]


def test_status_has_the_name_of_each_container_below_its_id(site: ComposeSite) -> None:
    expected = {(each.id, each.inspect()["Name"].removeprefix("/")) for each in site.containers("web")}
    for attempt in Retry():
        with attempt:
            status = site.container("haproxy").execute("sh", "-c", "gossip-lb status || true")
            assert set(re.findall(r"(\w+) +alive .*\n +container ([\w-]+)", status)) == expected, status
