"""Runs Serf's agent and command line from a Trio test."""

from contextlib import asynccontextmanager
from functools import partial

import trio

from tests.support.waiting import TIMEOUT


async def serf(rpc, command, *words):
    """Run a sub-command of the real client; return exit code and output."""
    with trio.fail_after(TIMEOUT):
        done = await trio.run_process(
            ["serf", command, f"-rpc-addr={rpc}", *words],
            capture_stdout=True,
            capture_stderr=True,
            check=False,
        )
    return done.returncode, done.stdout.decode()


@asynccontextmanager
async def serf_agent(name, host, *options):
    """Run a real agent; yield its process and its RPC address."""
    rpc = f"{host}:7373"
    command = [
        "serf",
        "agent",
        f"-node={name}",
        f"-bind={host}:7946",
        f"-rpc-addr={rpc}",
        *options,
    ]
    async with trio.open_nursery() as nursery:
        process = await nursery.start(
            partial(trio.run_process, command, capture_stdout=True, capture_stderr=True, check=False)
        )
        try:
            with trio.fail_after(TIMEOUT):
                while (await serf(rpc, "info"))[0]:  # noqa: ASYNC110 - it has no other way to tell us
                    await trio.sleep(0.05)
            yield process, rpc
        finally:
            process.kill()
