"""A custom balancer, as docs/reference/python.md describes it. Prints its servers at each change."""
# ruff: noqa: T201, ASYNC110 - the test compares what is printed

import socket
import sys
from collections.abc import Collection, Mapping

import trio

import gossip
import lb

BLOCK = sys.argv[1]
PORT = 8000


class CrashError(Exception):
    """Ends an agent without a word."""


class Printer:
    """A balancer with checks of its own, which connect."""

    def __init__(self) -> None:
        self.plan = lb.Plan(())
        self.members: list[str] = []

    async def apply(self, plan: lb.Plan) -> None:
        self.plan, self.members = plan, sorted(server.member for server in plan.servers)
        print("serves", *self.members, flush=True)

    async def drain(self, servers: Collection[lb.Server]) -> None:
        print("drains", *sorted(server.member for server in servers), flush=True)

    async def healths(self) -> Mapping[lb.Server, lb.Health]:
        found = {}
        for server in self.plan.servers:
            try:
                stream = await trio.open_tcp_stream(server.host, server.port)
            except OSError:
                found[server] = lb.Health.DOWN
            else:
                found[server] = lb.Health.UP
                await stream.aclose()
        return found

    async def until(self, *members: str) -> None:
        while self.members != list(members):
            await trio.sleep(0.05)


def config(name: str, number: int, **tags: str) -> gossip.AgentConfig:
    return gossip.AgentConfig(
        node_name=name,
        bind=f"{BLOCK}.{number}",
        rpc_addr="",
        profile="local",
        tags=tags,
        retry_join=() if number == 1 else (f"{BLOCK}.1",),
    )


async def web(name: str, number: int, end: trio.Event) -> None:
    """Run a server with its agent until both crash."""
    with socket.create_server((f"{BLOCK}.{number}", PORT)):
        try:
            async with gossip.open_agent(config(name, number, role="backend", port=str(PORT))):
                await end.wait()
                raise CrashError
        except* CrashError:
            pass


async def main() -> None:
    printer, crash, never = Printer(), trio.Event(), trio.Event()
    settle = lb.SettleConfig(quiet=0.1, at_most=1.0)
    async with gossip.open_agent(config("lb", 1)) as agent, trio.open_nursery() as nursery:
        plan = lb.PlanConfig(allow_loopback=True)
        nursery.start_soon(lambda: lb.run_balancer(agent, printer, plan=plan, settle=settle))
        nursery.start_soon(web, "web-1", 2, never)
        await printer.until("web-1")
        nursery.start_soon(web, "web-2", 3, crash)
        await printer.until("web-1", "web-2")
        crash.set()
        with trio.fail_after(20):  # not the half minute that a silent host gets
            await printer.until("web-1")
        nursery.cancel_scope.cancel()


trio.run(main)
