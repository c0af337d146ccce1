"""Checks that a load balancer managed by Serf runs its event handlers before a leaving agent exits."""

import shlex
import signal
from pathlib import Path

import pytest

from tests.support.agents import OURS, SERF, agents
from tests.support.waiting import eventually

pytestmark = [pytest.mark.system, pytest.mark.serf]

SECONDS = 20.0


def test_serf_event_handlers_run_before_the_leaving_agent_exits(tmp_path: Path) -> None:
    heard = tmp_path / "heard"
    script = tmp_path / "handler"
    script.write_text(f"#!/bin/sh\ncat >{shlex.quote(str(heard))}\n")
    script.chmod(0o755)
    with agents(tmp_path) as cluster:
        balancer = cluster.start(SERF, "lb", "-tag=role=lb", f"-event-handler=member-leave={script}")
        web = cluster.start(OURS, "web", "-tag=role=backend", f"-join={balancer.host}")
        eventually(lambda: balancer.statuses().get("web") == "alive", SECONDS, "Serf to know the server")
        eventually(lambda: web.statuses().get("lb") == "alive", SECONDS, "the server to know Serf")
        web.signal(signal.SIGTERM)
        assert web.wait(SECONDS) == 0
        assert heard.read_text().startswith("web\t")
        assert "leave timed out" not in web.log.read_text()
