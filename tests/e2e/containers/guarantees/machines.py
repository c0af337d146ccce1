"""The recipes that can spare any one machine. Each has two load balancers, and a machine without one."""

from abc import abstractmethod
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext

from tests.e2e.containers.guarantees.recipes import SWARM, Hosts, Kubernetes, Nomad, Recipe, Swarm
from tests.e2e.containers.hosts import Host
from tests.e2e.containers.reference_site import type_on
from tests.e2e.containers.rig import DockerHost, cut_off
from tests.e2e.containers.swarm import wait_until
from tests.e2e.containers.visitors import Visitor
from tests.e2e.https.manual import SHOP, TWO_BALANCERS, blocks
from tests.support.load import MAX_STALL, Load, Traffic

Machine = DockerHost | Host
CLIENT_TIMEOUT = 60
"""Seconds. This is longer than HAProxy waits for a server."""


class Redundant(Recipe):
    """The defaults are for a `site` on three Docker hosts, of which the first two have the load balancers."""

    @abstractmethod
    def server_machines(self) -> set[str]:
        """Return the names of the machines that run the application."""

    @abstractmethod
    def spread(self) -> None:
        """Do what the manual says to move servers to an empty machine."""

    @abstractmethod
    def is_lost(self, machine: Machine) -> bool:
        """Return whether the orchestrator, or else the first load balancer, reports the machine as failed."""

    @abstractmethod
    def maintain(self, machine: Machine) -> None:
        """Drain the machine as the manual says, wait until it is empty, and undo the drain."""

    def balancer_machines(self) -> Sequence[Machine]:
        return self.hosts[:2]

    def wait_for_rotation(self) -> None:
        """Wait until both load balancers use all replicas."""
        self.site.wait_for_rotation()

    def choose(self, *, has_balancer: bool) -> Machine:
        """Return a machine that runs the application, other than the one on which commands are typed."""

        def candidates() -> list[Machine]:
            servers, balancers = self.server_machines(), self.balancer_machines()
            busy = [machine for machine in self.hosts[1:] if machine.name in servers]
            return [machine for machine in busy if (machine in balancers) == has_balancer]

        if not candidates():
            self.spread()
            self.wait_for_rotation()
        return candidates()[0]

    def cut_off(self, machine: Machine) -> AbstractContextManager[None]:
        return cut_off(machine.pid)

    def client_network(self) -> AbstractContextManager[None]:
        return self.rig.on_switch()

    @contextmanager
    def load(
        self, traffic: Sequence[Traffic], avoided: Machine | None = None, max_stall: float = MAX_STALL
    ) -> Iterator[Load]:
        """Send requests to the load balancers. After a refused connection, a client tries the other one."""
        addresses = [machine.address for machine in self.balancer_machines() if machine is not avoided]
        with self.client_network(), Load(addresses, traffic, CLIENT_TIMEOUT, max_stall=max_stall) as load:
            yield load

    def load_in_maintenance(
        self, traffic: Sequence[Traffic], _machine: Machine
    ) -> AbstractContextManager[Load]:
        """Send requests in the way that the manual expects while a machine is drained."""
        return self.load(traffic)


class RedundantHosts(Hosts, Redundant):
    """The tutorial with a second load balancer. The load balancers' hosts do not run the application."""

    names = ("lb-1", "lb-2", "web-1", "web-2")

    def start(self) -> None:
        super().start()
        *commands, seeds = blocks(TWO_BALANCERS, "Add the second load balancer")
        type_on([self.hosts[1]], *commands)
        type_on(self.webs, f"sed -i 's/^retry_join.*/{seeds.strip()}/' /etc/gossip/agent.toml")

    def server_machines(self) -> set[str]:
        return {host.name for host in self.webs}

    def spread(self) -> None:
        """Do nothing, because the servers never move."""

    def is_lost(self, machine: Host) -> bool:
        return self.balancer.statuses()[machine.name] == "failed"

    def maintain(self, machine: Host) -> None:
        if machine in self.webs:
            machine.sh("gossip drain && systemctl stop shop")
        machine.reboot()  # which ends the drain

    def wait_for_rotation(self) -> None:
        def uses_all_servers(balancer: Host) -> bool:
            responses = [Visitor((balancer.address, 80), SHOP).request("/") for _ in range(4 * self.replicas)]
            servers = {response.body for response in responses if response.status == 200}
            return len(servers) == self.replicas and set(balancer.statuses().values()) == {"alive"}

        wait_until(lambda: all(map(uses_all_servers, self.balancer_machines())), "all hosts serve")

    def choose(self, *, has_balancer: bool) -> Host:
        return self.hosts[1] if has_balancer else self.webs[0]

    def cut_off(self, machine: Host) -> AbstractContextManager[None]:
        return cut_off(machine.inspect()["State"]["Pid"])

    def client_network(self) -> AbstractContextManager[None]:
        return nullcontext()

    def load_in_maintenance(self, traffic: Sequence[Traffic], machine: Host) -> AbstractContextManager[Load]:
        return self.load(traffic, avoided=machine)


class RedundantSwarm(Swarm, Redundant):
    def server_machines(self) -> set[str]:
        return {host.name for host in self.site.containers("shop_web").values()}

    def spread(self) -> None:
        _, command = blocks(SWARM, "Scale")
        self.type(command)

    def is_lost(self, machine: Machine) -> bool:
        return self.site.docker("node", "inspect", "-f", "{{.Status.State}}", machine.name) == "down"

    def maintain(self, machine: DockerHost) -> None:
        command, _ = blocks(SWARM, "Scale")
        command = command.replace("10.0.0.3", machine.address)
        self.site.update_node(command)
        wait_until(lambda: not machine.docker("ps", "-q"), "the host is empty")
        self.site.update_node(command.replace("drain", "active"))


class RedundantNomad(Nomad, Redundant):
    host_numbers = (1, 2, 3)

    def server_machines(self) -> set[str]:
        return set(self.site.server_nodes().values())

    def spread(self) -> None:
        seen = set()
        for allocation, node in self.site.server_nodes().items():
            if node in seen:
                self.site.stop_server(allocation)
            seen.add(node)

    def is_lost(self, machine: Machine) -> bool:
        statuses = {node["Name"]: node["Status"] for node in self.site.api("nodes")}
        return statuses[machine.name] == "down"

    def maintain(self, machine: DockerHost) -> None:
        _, command = self.site.blocks("Drain a client")
        machine.sh(command)
        wait_until(lambda: not machine.docker("ps", "-q"), "the client is empty")
        machine.sh(command.replace("-enable", "-disable"))


class RedundantKubernetes(Kubernetes, Redundant):
    host_numbers = (1, 2, 3, 4)  # the control plane and three workers

    def server_machines(self) -> set[str]:
        return set(self.site.pod_nodes("web").values())

    def spread(self) -> None:
        self.site.type("kubectl rollout restart deployment/web && kubectl rollout status deployment/web")

    def is_lost(self, machine: Machine) -> bool:
        return not self.site.is_ready(machine)

    def maintain(self, machine: Machine) -> None:
        self.site.maintain(machine)

    def balancer_machines(self) -> Sequence[Machine]:
        return self.site.workers_with("haproxy")

    @contextmanager
    def load_in_maintenance(
        self, traffic: Sequence[Traffic], _machine: Machine | None = None
    ) -> Iterator[Load]:
        with (
            self.site.provider(self.site.health_check_port()) as provider,
            self.load([provider.route(each) for each in traffic]) as load,
        ):
            yield load


REDUNDANT_RECIPES = {
    "hosts": RedundantHosts,
    "swarm": RedundantSwarm,
    "nomad": RedundantNomad,
    "kubernetes": RedundantKubernetes,
}
