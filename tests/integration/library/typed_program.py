"""Uses the Python API as docs/reference/python.md allows. `make check` type-checks this file."""

from pathlib import Path
from typing import assert_type

import gossip

config = gossip.AgentConfig(
    node_name="app-1", bind="0.0.0.0:7947", rpc_addr="", retry_join=["10.0.0.5:7946"], tags={"zone": "eu"}
)
gossip.AgentConfig(retry_join="a:7946,b:7946", start_join=("a",), event_handlers=["user=true"])
gossip.AgentConfig(services={"web": 8001}, tags=["web=8001"])
gossip.AgentConfig(retry_interval=5, broadcast_timeout=2.5, reconnect_timeout="1m30s")
gossip.AgentConfig(encrypt_file=Path("key"), snapshot_path="snapshot")
assert_type(config.node_name, str)

# mypy reports an unused ignore, so these lines check that mistakes are still found.
gossip.AgentConfig(node="app-1")  # type: ignore[call-arg]
gossip.AgentConfig(retry_join=7946)  # type: ignore[arg-type]


def describe(event: gossip.Event) -> str:
    if isinstance(event, gossip.UserEventReceived):
        return event.event.name
    return event.member.name


async def follow(agent: gossip.AsyncioAgent) -> None:
    with agent.events() as events:
        async for event in events:
            describe(event)
