"""Run an agent inside your own Trio program, and print membership changes.

    python examples/agent_in_your_program.py 127.0.0.21 [SEED …]

Run it in two terminals. Give the second instance a different address, and the first instance's address as a
seed. Press Ctrl-C to leave the cluster.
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


async def main(*args: str) -> None:
    """Take part in the cluster until the program is interrupted."""
    address, *seeds = args or ("127.0.0.21",)
    config = gossip.AgentConfig(
        node_name=f"app-{address}",
        bind=address,
        rpc_addr="",  # no RPC port, because the gossip command is not used with this agent
        tags={"role": "app"},
        retry_join=tuple(seeds),
    )
    async with gossip.open_agent(config) as agent, trio.open_nursery() as nursery:
        nursery.start_soon(print_changes, agent)
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
            await anext(signals)
        nursery.cancel_scope.cancel()  # exiting the block leaves the cluster


if __name__ == "__main__":
    try:
        trio.run(main, *sys.argv[1:])
    except gossip.GossipError as error:
        sys.exit(str(error))
