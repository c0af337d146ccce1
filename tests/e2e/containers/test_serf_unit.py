"""The steps of docs/howto/move-from-serf.md, on a host with a typical serf.service."""

import re
import shutil
import textwrap
from collections.abc import Iterator

import pytest

from tests.e2e.containers.build import PREFIX, build_host
from tests.e2e.containers.engine import Images
from tests.e2e.containers.hosts import Host, hosts
from tests.support.paths import ROOT
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.serf, pytest.mark.timeout(900)]

PAGE = (ROOT / "docs/howto/move-from-serf.md").read_text()
UNIT = """
[Unit]
StartLimitIntervalSec=0
[Service]
ExecStart=/usr/local/bin/serf agent -config-dir /etc/serf/conf.d
ExecStartPost=/usr/local/bin/serf tags -set fqdn=%H
"""
CONFIG = '{"tags_file": "/etc/serf/tags.json", "event_handlers": ["user=sh /etc/serf/upgrade"]}'
UPGRADE = "systemctl restart serf; echo restarted; touch /run/upgraded"
DROP_INS = "/etc/systemd/system/serf.service.d"
STARTS = 6


def block(language: str) -> str:
    (text,) = re.findall(rf"```{language}\n(.*?) *```", PAGE, re.DOTALL)
    return textwrap.dedent(text)


@pytest.fixture(scope="module")
def migrated(images: Images) -> Iterator[Host]:
    """A host that ran Serf, after the page's steps."""
    with hosts(f"{PREFIX}-serf-unit", build_host(images)) as made:
        host = made.boot("web", "--volume", f"{shutil.which('serf')}:/usr/local/bin/serf:ro")
        host.write("/etc/systemd/system/serf.service", UNIT)
        host.write("/etc/serf/conf.d/agent.json", CONFIG)
        host.write("/etc/serf/upgrade", UPGRADE)
        # Serf's own start is a race, which it usually wins.
        eventually(lambda: host.attempt("systemctl start serf")[0] == 0, what="Serf to start")
        host.sh("serf tags -set set_under=serf")
        host.sh(block("sh"))
        host.write(f"{DROP_INS}/override.conf", block("ini"))
        host.sh("systemctl daemon-reload; systemctl restart serf")
        yield host


def test_command_after_the_start_succeeds_every_time(migrated: Host) -> None:
    for _ in range(STARTS):
        migrated.sh("serf tags -delete fqdn; systemctl restart serf")
        tags = migrated.sh("serf members").split()[-1]
        assert sorted(tags.split(",")) == ["fqdn=web", "set_under=serf"]
    assert "gossip" in migrated.sh(f"cat /proc/{migrated.pid('serf')}/cmdline")


def test_handler_that_restarts_its_service_finishes(migrated: Host) -> None:
    migrated.write(f"{DROP_INS}/handlers.conf", "[Service]\nKillMode=process\n")
    before = migrated.pid("serf")
    migrated.sh("systemctl daemon-reload; serf event -coalesce=false upgrade")
    eventually(lambda: migrated.attempt("test -e /run/upgraded")[0] == 0, what="the handler to finish")
    assert migrated.pid("serf") not in (0, before)
