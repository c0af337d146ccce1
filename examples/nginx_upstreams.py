"""Keep nginx's `upstream web` in sync with the members that have the tags role=backend and port=PORT.

    python examples/nginx_upstreams.py /etc/nginx/upstreams.conf 10.0.0.5:7947 [SEED:7946 …]

Start this script before nginx. In the `http` block, `include` the file and use `proxy_pass http://web;`.
"""

import signal
import sys
from collections.abc import Collection, Mapping
from pathlib import Path

import trio

import gossip
import lb


class Nginx:
    """A `Balancer` that writes nginx's upstreams to a separate file."""

    def __init__(self, file: Path) -> None:
        self.file, self.plan, self.drained = file, lb.Plan(()), frozenset[lb.Server]()
        if not file.exists():
            file.write_text("upstream web { server 127.0.0.1:9 down; }\n")

    async def apply(self, plan: lb.Plan) -> None:
        """Replace the file atomically and reload nginx. Requests in flight finish normally."""
        self.plan, text = plan, ""
        for backend in plan.backends:
            servers = [f"server {s.address}{' down' if s in self.drained else ''};" for s in backend.servers]
            text += f"upstream {backend.name} {{ {' '.join(servers) or 'server 127.0.0.1:9 down;'} }}\n"
        new = self.file.with_suffix(".new")
        new.write_text(text)
        new.replace(self.file)
        await trio.run_process(["nginx", "-s", "reload"])

    async def drain(self, servers: Collection[lb.Server]) -> None:
        """Send no new requests to `servers`, which are about to leave."""
        self.drained = frozenset(servers)
        await self.apply(self.plan)

    async def healths(self) -> Mapping[lb.Server, lb.Health]:
        """Report that nginx has no health checks. A failed member's server is then removed after a minute."""
        return dict.fromkeys(self.plan.servers, lb.Health.UNCHECKED)


async def main(*args: str) -> None:
    """Run until Ctrl-C or SIGTERM, then leave the cluster."""
    file, address, *seeds = args
    config = gossip.AgentConfig(node_name=f"lb-{address}", bind=address, rpc_addr="", retry_join=tuple(seeds))
    async with gossip.open_agent(config) as agent, trio.open_nursery() as nursery:
        nursery.start_soon(lb.run_balancer, agent, Nginx(Path(file)))
        with trio.open_signal_receiver(signal.SIGINT, signal.SIGTERM) as signals:
            await anext(signals)
        nursery.cancel_scope.cancel()


if __name__ == "__main__":
    trio.run(main, *sys.argv[1:])
