"""An agent inside another program, as docs/reference/python.md describes it. Prints what happens."""
# ruff: noqa: T201 - the test compares what is printed

import sys

import trio

import gossip


async def main(host: str) -> None:
    config = gossip.load_config({"node_name": "web-1", "bind": host, "rpc_addr": f"{host}:7373"}, [], {})
    async with gossip.open_agent(config) as agent:
        with agent.events() as events:
            agent.send_event("deploy", b"v1", coalesce=False)
            async for received in events:
                if isinstance(received, gossip.UserEventReceived):
                    print("event", received.event.name, received.event.payload)
                    break
                print(type(received).__name__, received.member.name)
        members = await trio.to_thread.run_sync(gossip.AgentClient(f"{host}:7373").members)
        print("members", [(member.name, member.status.name) for member in members])
        try:
            async with gossip.open_agent(config):
                pass
        except gossip.StartError:
            print("the address is in use")


trio.run(main, sys.argv[1])
