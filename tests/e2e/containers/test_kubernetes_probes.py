"""The probes of deploy/kubernetes fail until the pod is part of a site. They run in Docker's containers."""

import pytest
import yaml

from tests.e2e.containers.engine import EngineError, Images, Standalone, internal_network
from tests.e2e.containers.podman import MANIFESTS
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.timeout(300)]

POD_SOCKET = ("--tmpfs", "/run/gossip:mode=1777", "-e", "GOSSIP_RPC_ADDR=unix:/run/gossip/rpc.sock")


def probe(deployment: str, kind: str) -> list[str]:
    document = next(yaml.safe_load_all((MANIFESTS / f"{deployment}.yaml").read_text()))
    (container,) = document["spec"]["template"]["spec"]["containers"]
    return container[kind]["exec"]["command"]


def test_pods_are_not_ready_before_they_have_joined(images: Images, new_site) -> None:
    no_seed = ("-e", "GOSSIP_RETRY_JOIN=")
    with (
        internal_network(new_site().name) as network,
        Standalone(network, f"{images.prefix}-haproxy", network).start(options=no_seed) as balancer,
        Standalone(network, f"{images.prefix}-web", network).start(options=no_seed + POD_SOCKET) as web,
    ):
        probes = {balancer: probe("haproxy", "startupProbe"), web: probe("web", "readinessProbe")}
        eventually(lambda: balancer.members() and web.members(), what="both agents run")
        eventually(lambda: balancer.execute("healthcheck") == "", what="HAProxy listens")
        for container, command in probes.items():
            with pytest.raises(EngineError, match="has not joined any other member"):
                container.execute(*command)
        web.execute("gossip", "join", balancer.address)
        eventually(lambda: all(each.execute(*probes[each]) for each in probes), 60, "both probes pass")
        assert balancer.execute(*probe("haproxy", "readinessProbe")) == ""
        balancer.kill()
        assert web.execute(*probes[web]).startswith("ready: ")
