"""``python -m benchmarks.nodes``: count failed requests on three Kubernetes nodes, beside a plain Service.

The site is that of docs/howto/kubernetes.md. The plain Service selects the same pods, and gets the same
requests at the same time. tests/README.md says how to install Kubernetes.
"""

import argparse
import sys
import time
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, redirect_stdout
from enum import Enum
from pathlib import Path
from tempfile import TemporaryDirectory

from benchmarks.papers.table import markdown
from tests.e2e.containers.build import build_site
from tests.e2e.containers.clusters.kubernetes import KubernetesSite, prepared_site
from tests.e2e.containers.clusters.node import Node, missing
from tests.e2e.containers.clusters.provider import NOTICE_TIME
from tests.e2e.containers.clusters.site import REPLICAS
from tests.e2e.containers.rig import cut_off
from tests.e2e.containers.swarm import wait_until
from tests.support.load import Http, Load, Traffic
from tests.support.paths import ROOT

LOG = ROOT / "build/nodes.log"
RATE = 4
"""GETs per second for each cell of the table, and also POSTs per second."""
CLIENT_TIMEOUT = 20
OUTAGE = 75
"""Seconds. Kubernetes notices a lost node after about 50 s, and the last requests to it then time out."""
STARVED_CORES = 0.15
"""For each node's pods, kubelet and containerd together."""
PLAIN_PORT, KUBE_PROXY_HEALTH_PORT = 30080, 10256
PLAIN_SERVICE = f"""
kubectl create service nodeport plain --tcp 80:8000 --node-port {PLAIN_PORT}
kubectl set selector service plain app.kubernetes.io/name=web"""


class Clients(Enum):
    """How the clients reach the site."""

    DIRECT = "New connections to a surviving node"
    KEEP_ALIVE = "Keep-alive connections to a surviving node"
    PROVIDER = "Through the provider"


def cell(load: Load) -> str:
    """Return how many requests have failed, and the time between the first and the last of them."""
    times = [exchange.sent for exchange in load.failures]
    counts = f"{len(times):,} of {len(load.exchanges):,}"
    return f"{counts}, within {max(times) - min(times):.1f} s" if len(times) > 1 else counts


class Comparison:
    """Runs events on a site that serves, and collects the table's rows."""

    def __init__(self, site: KubernetesSite) -> None:
        self.site = site
        self.rows: list[list[str]] = []

    def lose(self) -> None:
        """Cut off a node that has a load balancer, and reconnect it."""
        node = self._busiest_node()
        with ExitStack() as outage:
            with self._measure("A node is cut off", *Clients, avoided=node):
                outage.enter_context(cut_off(node.pid))
                time.sleep(OUTAGE)
            with self._measure("The node returns", Clients.PROVIDER):
                outage.close()
                wait_until(lambda: self.site.is_ready(node), "the node is ready")
                self.site.wait_for_rotation()
                time.sleep(1.5 * NOTICE_TIME)

    def drain(self) -> None:
        """Drain a node that has a load balancer."""
        with self._measure("A node is drained", Clients.PROVIDER):
            self.site.maintain(self._busiest_node())
            self.site.wait_for_rotation()
            time.sleep(NOTICE_TIME)

    def restart(self) -> None:
        """Replace both load balancers."""
        with self._measure("The load balancers are restarted", Clients.PROVIDER):
            self.site.replace_balancers()
            self.site.wait_for_rotation()
            time.sleep(NOTICE_TIME)

    def scale(self, event: str = "From 3 to 10 to 2 pods") -> None:
        """Add pods, and remove them."""
        self.site.scale(REPLICAS)
        with self._measure(event, Clients.PROVIDER):
            self.site.scale(10)
            self.site.scale(2)

    def starve(self) -> None:
        """Scale on nodes that are short of CPU."""
        with ExitStack() as stack:
            for node in self.site.workers:
                stack.enter_context(node.cpu_limit(STARVED_CORES))
            self.scale(f"From 3 to 10 to 2 pods, with {STARVED_CORES} cores per node")

    def _busiest_node(self) -> Node:
        return next(
            node for node in self.site.workers_with("haproxy") if node in self.site.workers_with("web")
        )

    @contextmanager
    def _measure(self, event: str, *kinds: Clients, avoided: Node | None = None) -> Iterator[None]:
        survivors = [node.address for node in self.site.workers_with("haproxy") if node is not avoided]
        services = ((80, self.site.health_check_port()), (PLAIN_PORT, KUBE_PROXY_HEALTH_PORT))
        loads: dict[Clients, list[Load]] = {clients: [] for clients in kinds}
        with ExitStack() as stack:
            for port, health_check_port in services:
                provider = stack.enter_context(self.site.provider(health_check_port))
                for clients in kinds:
                    keep_alive = clients is Clients.KEEP_ALIVE
                    traffic = [
                        Traffic(method, RATE, Http(method, port=port, keep_alive=keep_alive))
                        for method in ("GET", "POST")
                    ]
                    if clients is Clients.PROVIDER:
                        traffic = [provider.route(each) for each in traffic]
                    load = Load(survivors, traffic, CLIENT_TIMEOUT, max_stall=CLIENT_TIMEOUT)
                    loads[clients].append(stack.enter_context(load))
            time.sleep(3)  # the clients open their connections
            yield
        for clients, (ours, plain) in loads.items():
            self.rows.append([event, clients.value, cell(ours), cell(plain)])
            print(f"{event}. {clients.value}: {ours}; plain Service: {plain}", file=sys.stderr)


EVENTS = ("lose", "drain", "restart", "scale", "starve")


def main() -> None:
    """Print the table. The logs of the nodes and their pods go to `LOG`."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--only", nargs="+", choices=EVENTS, default=EVENTS, help="run only these events")
    parser.add_argument("--released", action="store_true", help="use the last release's manifests")
    options = parser.parse_args()
    if reason := missing(*KubernetesSite.programs):
        parser.error(reason)
    LOG.parent.mkdir(exist_ok=True)
    with (
        LOG.open("w") as log,
        redirect_stdout(log),
        TemporaryDirectory() as home,
        prepared_site(3, build_site(), Path(home)) as site,
    ):
        if options.released:
            site.copy_released_manifests()
        site.type(PLAIN_SERVICE)
        site.start()
        site.wait_for_rotation()
        comparison = Comparison(site)
        for event in sorted(options.only, key=EVENTS.index):
            getattr(comparison, event)()
        print(site.type("kubectl get events --field-selector type=Warning"))
    print(
        markdown(("Event", "Clients", "Failed with gossip", "Failed with a plain Service"), comparison.rows)
    )


if __name__ == "__main__":
    main()
