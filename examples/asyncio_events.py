"""Run an agent inside an asyncio program, and print the cluster's events.

    python examples/asyncio_events.py 127.0.0.1:7947 127.0.0.1:7946

The first argument is this agent's address. The others are seeds, such as the host's own agent on port 7946.
Press Ctrl-C to leave the cluster.
"""

import asyncio
import signal
import sys

import gossip


async def print_events(agent: gossip.AsyncioAgent) -> None:
    """Wait for the cluster, and then print its members and every change."""
    await agent.wait_joined()
    with agent.events() as events:
        async for event in events:
            if isinstance(event, gossip.UserEventReceived):
                print(f"event {event.event.name}: {event.event.payload!r}", flush=True)
            else:
                print(f"{type(event).__name__} {event.member.name} {dict(event.member.tags)}", flush=True)


async def main(address: str = "127.0.0.1:7947", *seeds: str) -> None:
    """Take part in the cluster until the program is interrupted."""
    interrupted = asyncio.Event()
    for number in (signal.SIGINT, signal.SIGTERM):
        asyncio.get_running_loop().add_signal_handler(number, interrupted.set)
    config = gossip.AgentConfig(node_name=f"app-{address}", bind=address, rpc_addr="", retry_join=seeds)
    async with gossip.open_asyncio_agent(config) as agent, asyncio.TaskGroup() as tasks:
        printing = tasks.create_task(print_events(agent))
        await interrupted.wait()
        printing.cancel()  # the block ends normally, so the agent leaves the cluster


if __name__ == "__main__":
    try:
        asyncio.run(main(*sys.argv[1:]))
    except gossip.GossipError as error:
        sys.exit(str(error))
