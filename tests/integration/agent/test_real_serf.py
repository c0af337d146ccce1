"""Serf's own command line works with a gossip agent."""

import os
import signal
from functools import partial

import pytest
import trio

from tests.integration.agent.harness import eventually, running, statuses, where
from tests.integration.agent.real_serf_harness import serf

pytestmark = pytest.mark.serf


async def test_serf_cli_works_with_our_agent():
    async with (
        running("ours", "127.1.40.1", tags={"role": "web"}) as ours,
        running("other", "127.1.40.2") as other,
    ):
        rpc = ours.rpc_address
        joined = "Successfully joined cluster by contacting 1 nodes.\n"
        assert await serf(rpc, "join", str(where(other))) == (0, joined)
        await eventually(lambda: len(statuses(ours)) == 2, "two members")
        code, out = await serf(rpc, "members")
        assert (code, len(out.splitlines())) == (0, 2)
        assert await serf(rpc, "members", "-tag", "role=w.b", "-status=alive", "-format=text") == (
            0,
            f"ours  {where(ours)}  alive  role=web\n",
        )
        assert (await serf(rpc, "members", "-detailed"))[1].count("Protocol Version: 5") == 2
        assert (await serf(rpc, "members", "-tag", "role=x"))[1].strip() == ""
        code, out = await serf(rpc, "info")
        assert code == 0
        assert "\tname = ours\n" in out
        updated = "Successfully updated agent tags\n"
        assert await serf(rpc, "tags", "-set", "v=2", "-delete", "role") == (0, updated)
        assert ours.driver.node.tags == {"v": "2"}
        assert await serf(rpc, "force-leave", "nobody") == (0, "")
        assert await serf(rpc, "leave") == (0, "Graceful leave complete\n")
        await eventually(lambda: statuses(other)["ours"] == "left", "ours to have left")


async def test_serf_cli_reports_our_errors():
    async with running("ours", "127.1.40.3", rpc_auth="secret") as ours:
        rpc = ours.rpc_address
        code, out = await serf(rpc, "members")
        assert (code, "Authentication required" in out) == (1, True)
        code, out = await serf(rpc, "join", "-rpc-auth=secret", "127.1.40.98:1")
        assert code == 1
        assert "* Failed to join 127.1.40.98: dial tcp 127.1.40.98:1: connect: connection refused" in out
        assert (await serf(rpc, "tags", "-rpc-auth=secret", "-set", "k=" + "v" * 600))[0] == 1


async def test_serf_monitor_shows_our_log_and_events():
    async with running("ours", "127.1.40.4") as ours, running("other", "127.1.40.5") as other:
        command = ["serf", "monitor", f"-rpc-addr={ours.rpc_address}", "-log-level=debug"]
        seen = b""
        async with trio.open_nursery() as nursery:
            process = await nursery.start(partial(trio.run_process, command, stdout=-1, check=False))

            async def read():
                nonlocal seen
                async for chunk in process.stdout:
                    seen += chunk

            nursery.start_soon(read)
            await eventually(lambda: b"agent running" in seen, "the past")
            await other.driver.join([str(where(ours))])
            await eventually(lambda: b"Event Info:" in seen and b"member-join" in seen, "an event")
            await eventually(lambda: b"[INFO] agent: member joined member=other" in seen, "a log line")
            os.kill(process.pid, signal.SIGINT)
            await eventually(lambda: process.returncode is not None, "the monitor to end")
        assert process.returncode == 0
