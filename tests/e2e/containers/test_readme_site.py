"""The README's story works as written, and so does the example site that it links to."""

import os
import re
import signal
import ssl
import subprocess
from collections import Counter
from contextlib import suppress

import pytest

from tests.e2e.containers.authority import authority_on
from tests.e2e.containers.build import build_agent
from tests.e2e.containers.engine import run
from tests.e2e.containers.readme_site import (
    AGENT_LINES,
    COMPOSE_FILE,
    SETTINGS,
    add_https,
    advised_command,
    build_django,
    write_django_shop,
)
from tests.e2e.containers.rig import NEEDS_RIG, docker_hosts
from tests.e2e.containers.site import is_served_by, names
from tests.e2e.containers.visitors import Visitors
from tests.e2e.https.manual import SHOP
from tests.support.paths import ROOT
from tests.support.readme import README, blocks_of, session_of
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.timeout(600)]

MAX_LINES = 31


@NEEDS_RIG
@pytest.mark.needs("curl", "pebble", "pebble-challtestsrv")
def test_django_shop_is_started_listed_deployed_and_gets_https(images, compose_v2, tmp_path, show):
    assert len((AGENT_LINES + COMPOSE_FILE + SETTINGS).splitlines()) <= MAX_LINES
    (build, start), deploy, _, (reload,) = blocks_of(README, "Put your application behind HAProxy")
    assert build == "~/gossip/images/build"  # this host is offline, so test_readme_projects.py runs it
    project = tmp_path / "shop"
    write_django_shop(project, "gossip-django")
    with docker_hosts(1) as rig:
        (host,) = rig.hosts
        host.load(build_django(images), build_agent(images), f"{images.prefix}-haproxy", prefix=images.prefix)

        def typed(*commands):
            return rig.type(host, "\n".join(commands), project, compose_v2)

        def serving():
            return set(re.findall(r"x-container: (\w+)", typed("curl -si 'http://localhost/?[1-6]' || true")))

        typed(start)
        names = set(host.docker("ps", "-q", "--filter=name=-web-").split())
        assert len(names) == 3
        eventually(lambda: serving() == names, 120, "all web containers serve")

        members, shown_members = session_of(README, "List its members")
        assert shapes(typed(*members).splitlines()) == shapes(shown_members)

        (status,), shown_status = session_of(ROOT / "docs/howto/compose.md", "Check the servers")
        printed = []

        def prints_what_is_shown():
            printed[:] = typed(f"{status} || true").splitlines()
            return shapes(shown_status) <= shapes(printed)

        eventually(prints_what_is_shown, 60, lambda: "the manual's output instead of\n" + "\n".join(printed))

        (project / "release").write_text("2")
        with rig.on_switch(), Visitors((host.address, 80)) as visitors:
            output = typed("exec 2>&1", *deploy)
        show(f"deploy: {visitors}")
        assert (visitors.failures, visitors.broken_pages, visitors.latest_releases) == ({}, 0, {"2"})
        assert len(re.findall(r"container shop-web-\d\n", typed(f"{status} || true"))) == 3

        with rig.on_switch(), Visitors((host.address, 80)) as visitors:
            typed(advised_command(output))
        show(f"rollback: {visitors}")
        assert (visitors.failures, visitors.broken_pages, visitors.latest_releases) == ({}, 0, {"1"})
        assert serving() == set(host.docker("ps", "-q", "--filter=name=-web-").split())
        assert set(re.findall(r"x-release: (\w+)", typed("curl -si 'http://localhost/?[1-6]'"))) == {"1"}

        with authority_on(rig, tmp_path / "pebble") as authority:
            tls = ssl.create_default_context(cafile=authority.root)
            with rig.on_switch(), Visitors((host.address, 80), SHOP, tls=tls) as visitors:
                add_https(project, authority.url)
                typed(reload)
                eventually(lambda: all(each.is_secure for each in visitors.all), 120, "HTTPS")
        show(f"HTTPS: {visitors}")
        assert (visitors.failures, visitors.broken_pages) == ({}, 0)


def shapes(lines: list[str]) -> Counter[str]:
    """Count the lines, without what changes between runs: IDs, numbers, error rates and alignment."""
    changing = re.compile(r"[0-9a-f]{8,}|\d[\d.]*%?| - ")
    return Counter(" ".join(changing.sub(" N ", line).split()) for line in lines if line != "...")


def test_the_example_site_serves_and_lists_its_members(new_site, compose_v2):
    (up,) = re.findall(r"docker compose up --build[^`#\n]*\w", README.read_text())
    ((detached_up, members),) = blocks_of(ROOT / "docs/howto/containers.md", "Try an example")
    assert detached_up.replace(" -d", "") == up
    with new_site() as site:
        site.use_plugin(compose_v2)
        env = os.environ | site.script_environment
        with subprocess.Popen(up.split(), cwd=ROOT, env=env, process_group=0) as compose:
            try:
                eventually(lambda: compose.poll() is not None or len(names(site)) == 5, 500, interval=1)
                assert compose.poll() is None
                eventually(lambda: site.containers("haproxy"), 60, "the load balancer runs")
                eventually(lambda: is_served_by(site, names(site)), 60, "all web containers serve")
                assert run(members.replace("exec", "exec -T").split(), env=env).count("alive") == 6
            finally:
                with suppress(ProcessLookupError):
                    os.killpg(compose.pid, signal.SIGKILL)
