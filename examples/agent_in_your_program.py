"""Run an agent inside your own Trio program, and print membership changes.

    python examples/agent_in_your_program.py 127.0.0.1:7947 127.0.0.1:7946

The first argument is this agent's address. The others are seeds, such as the host's own agent on port 7946.
Press Ctrl-C to leave the cluster.
"""

import signal
import sys

import trio

import gossip


async def print_changes(agent: gossip.Agent) -> None:
    """Print the current members, then every change."""
    with agent.events() as events:
        async for event in events:
            match event:
                case gossip.MemberJoined(member=member) | gossip.MemberUpdated(member=member):
                    print(f"{member.name} is at {member.address} with {dict(member.tags)}", flush=True)
                case gossip.MemberLeft(member=member) | gossip.MemberFailed(member=member):
                    print(f"{member.name} has {member.status.name.lower()}", flush=True)
                case gossip.UserEventReceived(event=message):
                    print(f"event {message.name}: {message.payload!r}", flush=True)


async def main(address: str = "127.0.0.1:7947", *seeds: str) -> None:
    """Take part in the cluster until the program is interrupted."""
    config = gossip.AgentConfig(
        node_name=f"app-{address}",
        bind=address,
        rpc_addr="",  # no RPC server: the host's own agent uses that port
        tags={"role": "app"},
        retry_join=seeds,
    )
    async with gossip.open_agent(config) as agent, trio.open_nursery() as nursery:
        nursery.start_soon(print_changes, agent)
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
            await anext(signals)
        nursery.cancel_scope.cancel()  # exiting the block leaves the cluster


if __name__ == "__main__":
    try:
        trio.run(lambda: main(*sys.argv[1:]))
    except gossip.GossipError as error:
        sys.exit(str(error))
