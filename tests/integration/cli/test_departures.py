"""The displays stay readable, and raise no alarm, with 7 live and 700 departed members."""

import json
import os
import pty
import subprocess
from contextlib import suppress
from urllib.request import ProxyHandler, build_opener

import pytest
import trio

from gossip.cli.tui.render import ViewOptions, render_screen
from gossip.ipc.departures import MAX_PROMINENT, RECENT_DEPARTURE, earlier_departures
from gossip.ipc.overview_bodies import MemberOverview, Overview
from tests.integration.agent.churn_harness import LIVE, churned_cluster
from tests.support import waiting
from tests.support.agents import OURS, SERF

NOW = 1_800_000_000_000


def overview(age):
    """Return a cluster whose latest departure was `age` seconds ago."""
    rows = [(name, "alive", 0) for name in LIVE]
    rows += [(f"old-{n}", "left" if n % 2 else "failed", NOW - age * 1000 - n) for n in range(700)]
    return Overview(
        "web-0",
        NOW,
        0,
        tuple(MemberOverview(name, "", status, since, None, None, {}) for name, status, since in rows),
    )


@pytest.mark.parametrize(
    ("age", "summary"),
    [(0, "357 members, 350 failed"), (RECENT_DEPARTURE + 1, "7 members, all alive; 350 failed earlier")],
)
def test_first_screen_of_top_has_all_live_members(age, summary):
    screen = "\n".join(render_screen(overview(age), ViewOptions(), (80, 24), coloured=False))
    assert screen.startswith(summary)
    assert all(f"\n{name} " in screen for name in LIVE)


def test_only_the_latest_recent_departures_are_prominent():
    assert earlier_departures(overview(0)) == {f"old-{n}" for n in range(2 * MAX_PROMINENT, 700)}
    assert len(earlier_departures(overview(RECENT_DEPARTURE + 1))) == 700


def output_of(rpc, *words, on_terminal=False):
    reading, writing = pty.openpty() if on_terminal else os.pipe()
    shown = b""
    with subprocess.Popen([*OURS, *words, f"--rpc-addr={rpc}"], stdout=writing):
        os.close(writing)
        with suppress(OSError):  # a terminal reports its end as an error
            while chunk := os.read(reading, 65536):
                shown += chunk
    os.close(reading)
    return shown.decode()


@pytest.mark.system
@pytest.mark.trio
async def test_only_an_unfiltered_terminal_omits_departures_and_nothing_raises_an_alarm():
    def check(rpc, http):
        shown = output_of(rpc, "members", on_terminal=True)
        assert (shown.count("web-"), shown.count("old-")) == (7, 2)
        assert "Not shown: 349 failed and 349 left earlier. Use --all" in shown
        for flag in ("--all", "--name=.*", "--status=.*", "--format=json"):
            assert output_of(rpc, "members", flag, on_terminal=True).count("old-") == 700
        assert output_of(rpc, "members").count("old-") == 700
        findings = json.loads(output_of(rpc, "doctor", "--format=json"))["findings"]
        assert {finding["check"] for finding in findings} <= {"delay"}  # a busy machine causes delays
        with build_opener(ProxyHandler({})).open(f"http://{http}/metrics") as response:
            metrics = response.read().decode()
        assert "\ngossip_members_recently_failed 1\n" in metrics
        assert "old-" not in metrics

    async with churned_cluster() as agent:
        await trio.to_thread.run_sync(check, agent.rpc_address, agent.dashboard.address)


@pytest.mark.system
@pytest.mark.serf
def test_terminal_lists_all_members_of_a_serf_agent(cluster):
    serf = cluster.start(SERF, "serf")
    other = cluster.start(OURS, "other", f"-join={serf.host}")
    waiting.eventually(lambda: "other" in serf.statuses(), what="the join")
    other.run("leave")
    assert "other" in output_of(serf.rpc, "members", on_terminal=True)
