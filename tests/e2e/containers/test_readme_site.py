"""The README's Compose commands start a site, and print what the README shows."""

import pytest

from tests.e2e.containers.site import is_served_by, names
from tests.support.readme import README, session_of
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.timeout(600)]


def without_names_and_addresses(lines):
    return sorted(line.split()[2:] for line in lines)


def test_the_example_site_serves_and_lists_its_members(new_site):
    commands, shown = session_of(README)
    up, members = (
        each.removeprefix("docker compose ").replace("exec", "exec -T").split() for each in commands
    )
    with new_site() as site:
        site.compose(*up, timeout=500)
        eventually(lambda: is_served_by(site, names(site)), 60, "all web containers serve")
        printed = site.compose(*members)
    assert without_names_and_addresses(printed.splitlines()) == without_names_and_addresses(shown), printed
