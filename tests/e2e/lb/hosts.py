"""Runs several hosts in one process, so that they fail together. Each has an agent and a web server.

Usage: ``python -m tests.e2e.lb.hosts SEED DELAY ADDRESS…``

Each response takes DELAY seconds.
"""

import sys
from functools import partial

import trio

from gossip.agent import service
from gossip.agent.config.settings import AgentConfig
from lb.demo.web import WebServer

PORT = 8000


def name_of(address: str) -> str:
    """Return the name of the host at `address`."""
    return f"host-{address.rpartition('.')[2]}"


async def main(seed: str, delay: str, *addresses: str) -> None:
    async with trio.open_nursery() as nursery:
        for address in addresses:
            name = name_of(address)
            await nursery.start(partial(WebServer(name, float(delay)).run, address, PORT))
            config = AgentConfig(
                node_name=name,
                bind=address,
                rpc_addr="",
                retry_join=(seed,),
                tags={"role": "backend", "port": str(PORT)},
            )
            await nursery.start(partial(service.run, config, handle_signals=False))


if __name__ == "__main__":
    trio.run(main, *sys.argv[1:])
