"""Nomad, and the site of docs/howto/nomad.md. The first node is also the server."""

import json
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from tests.e2e.containers.clusters.node import CNI_PLUGINS, PAUSE_IMAGE, Node
from tests.e2e.containers.clusters.site import BALANCERS, REPLICAS, Site
from tests.e2e.containers.swarm import wait_until

# Nomad must not look for a cloud, Consul, Vault or a newer version.
AGENT = """
data_dir             = "/var/lib/nomad"
bind_addr            = "0.0.0.0"
disable_update_check = true
advertise {{
  http = "{address}"
  rpc  = "{address}"
  serf = "{address}"
}}
consul {{
  auto_advertise   = false
  server_auto_join = false
  client_auto_join = false
}}
server {{
  enabled          = {is_server}
  bootstrap_expect = 1
  heartbeat_grace  = "2m"
}}
client {{
  enabled           = true
  servers           = ["{server}"]
  network_interface = "eth0"
  cni_path          = "{cni}"
  cpu_total_compute = 8000
  options = {{
    "fingerprint.denylist" = "env_aws,env_gce,env_azure,env_digitalocean,consul,vault"
    "driver.allowlist"     = "docker"
  }}
}}
plugin "docker" {{
  config {{
    infra_image = "{pause}"
    gc {{ image = false }}
  }}
}}
"""
BRIDGE = f"""#!/bin/sh
[ -z "$CNI_COMMAND" ] || exec {CNI_PLUGINS}/bridge
echo CNI bridge plugin v1.3.0
"""


def install_plugins(node: Node) -> str:
    """Return a directory of CNI plugins in which `bridge` prints its version, as the official build does.

    Nomad repairs a network after a reboot only if it sees 1.3.0 or later. conda-forge's build says "unknown".
    """
    folder = node.folder / "cni"
    node.sh(f"mkdir -p {folder}; ln -sf {CNI_PLUGINS}/* {folder}; rm {folder}/bridge")
    (folder / "bridge").write_text(BRIDGE)
    (folder / "bridge").chmod(0o755)
    return str(folder)


class NomadSite(Site):
    page = "howto/nomad.md"
    settings_file = "site.vars"
    node_numbers = (1, 2)
    programs = ("nomad",)

    @property
    def addresses(self) -> list[str]:
        return [node.address for node in self.nodes[:BALANCERS]]

    def start_cluster(self) -> None:
        self.rig.on_all_hosts(self._start_agent)
        for node in self.nodes:
            status = "nomad node status -self -t '{{.Status}} {{.Drivers.docker.Healthy}}'"
            wait_until(lambda each=node, command=status: each.sh(command) == "ready true", "Nomad is ready")

    def _start_agent(self, node: Node) -> None:
        node.build_pause_image()
        server = self.nodes[0]
        is_server = json.dumps(node is server)
        text = AGENT.format(
            address=node.address,
            is_server=is_server,
            server=server.address,
            cni=install_plugins(node),
            pause=PAUSE_IMAGE,
        )
        (node.folder / "nomad.hcl").write_text(text)
        node.start("nomad agent -config nomad.hcl", manages_cgroups=True)

    def push_command(self) -> str:
        loads = (f"command docker -H unix://{node.socket} load -q" for node in self.nodes[1:])
        return " && ".join(f"command docker save $2 | {load}" for load in loads)

    def start(self) -> None:
        if len(self.nodes) > BALANCERS:
            constraint, _ = self.blocks("Drain a client")
            self.edit('group "haproxy" {\n', rf"\g<0>{constraint}", "site/site.nomad.hcl")
        super().start()

    def api(self, path: str) -> Any:
        return json.loads(self.type(f"curl -fsS $NOMAD_ADDR/v1/{path}"))

    def _allocations(self, group: str) -> list[dict[str, Any]]:
        found = [each for each in self.api("job/site/allocations") if each["TaskGroup"] == group]
        return [each for each in found if each["ClientStatus"] in ("pending", "running")]

    def servers(self) -> dict[str, str]:
        releases = {}
        for job in self.api("job/site/versions")["Versions"]:
            image = job["TaskGroups"][0]["Tasks"][0]["Config"]["image"]
            releases[job["Version"]] = image.rpartition(":")[2]
        return {each["ID"]: releases[each["JobVersion"]] for each in self._allocations("web")}

    def server_nodes(self) -> dict[str, str]:
        """Return the name of each replica's node, by the replica's name."""
        return {each["ID"]: each["NodeName"] for each in self._allocations("web")}

    def balancers(self) -> set[str]:
        return {each["ID"] for each in self._allocations("haproxy")}

    def set_replicas(self, count: int) -> None:
        self.edit("replicas .*", f"replicas = {count}")

    def stop_server(self, name: str) -> None:
        self.type(f"nomad alloc stop {name}")

        def passed_checks() -> int:
            checks = [self.api(f"client/allocation/{each}/checks") or {} for each in self.servers()]
            return sum(check["Status"] == "success" for each in checks for check in each.values())

        wait_until(lambda: name not in self.servers() and passed_checks() == 2 * REPLICAS, "a replacement")

    @contextmanager
    def short_deadline(self) -> Iterator[None]:
        self.append('healthy_deadline = "60s"\n')
        try:
            yield
        finally:
            self.edit("healthy_deadline .*\n", "")

    def replicas_of_failed_update(self) -> int:
        failed = [each for each in self.api("job/site/deployments") if each["Status"] == "failed"]
        latest = max(failed, key=lambda each: each["JobVersion"])
        assert "rolling back" in latest["StatusDescription"]
        return latest["TaskGroups"]["web"]["PlacedAllocs"]

    def prepare_for_long_requests(self) -> None:
        self.update("graceful", "graceful")

    def replace_balancers(self) -> None:
        tag = self.api("job/site")["Version"] + 2  # one that no earlier replacement has used
        (commands,) = self.blocks("Replace the load balancers")
        self.type(commands.replace("haproxy:1", "haproxy:[0-9]*").replace("haproxy:2", f"haproxy:{tag}"))
