"""Kubernetes, and the site of docs/howto/kubernetes.md.

The first host has the control plane. It runs pods only if it is the only host, so any worker may be lost.
The test does a cloud provider's part: it gives the Service `site` addresses, and creates the volumes.
"""

import json
import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from functools import partial
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path
from typing import Any

from tests.e2e.containers.clusters.node import CNI_PLUGINS, PAUSE_IMAGE, Node
from tests.e2e.containers.clusters.provider import Provider, running_provider
from tests.e2e.containers.clusters.site import BALANCERS, REPLICAS, Site
from tests.e2e.containers.engine import Images
from tests.e2e.containers.rig import docker_hosts
from tests.e2e.containers.swarm import wait_until
from tests.support.releases import LAST_RELEASE, extract

PODS, SERVICES = "10.244.0.0/16", "10.96.0.0/24"
IMPORT_IMAGE = "ctr -n k8s.io images import -"
MACHINE_WIDE_SETTINGS = (
    "vm/overcommit_memory vm/panic_on_oom kernel/panic kernel/panic_on_oops "
    "kernel/keys/root_maxkeys kernel/keys/root_maxbytes"
)
"""The kubelet insists on writing these sysctls, so it gets copies."""
FILES = {
    "tokens.csv": "{token},admin,admin,system:masters",
    "kubeconfig": """
apiVersion: v1
kind: Config
current-context: rig
contexts: [{{name: rig, context: {{cluster: rig, user: rig}}}}]
clusters: [{{name: rig, cluster: {{server: "https://{address}:6443", certificate-authority: {ca}}}}}]
users: [{{name: rig, user: {{token: "{token}"}}}}]
""",
    "cni/10-rig.conflist": """
{{"cniVersion": "0.4.0", "name": "rig", "plugins": [{{"type": "bridge", "bridge": "cni0",
  "isDefaultGateway": true, "hairpinMode": true, "ipam": {{"type": "host-local", "subnet": "{pods}"}}}}]}}
""",
    "containerd.toml": """
version = 2
disabled_plugins = ["io.containerd.internal.v1.opt"]
[plugins."io.containerd.grpc.v1.cri"]
sandbox_image = "{pause}"
restrict_oom_score_adj = true
cni = {{bin_dir = "{cni}", conf_dir = "{folder}/cni"}}
""",
    "kubelet.yaml": """
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
authentication: {{anonymous: {{enabled: true}}, webhook: {{enabled: false}}}}
authorization: {{mode: AlwaysAllow}}
containerRuntimeEndpoint: unix:///run/containerd/containerd.sock
clusterDNS: [{address}]
clusterDomain: cluster.local
resolvConf: ""
cgroupDriver: cgroupfs
failCgroupV1: false
failSwapOn: false
oomScoreAdj: 0
evictionHard: {{memory.available: "0%"}}
imageGCHighThresholdPercent: 100
volumePluginDir: /var/lib/kubelet/volumes
""",
    "Corefile": """
cluster.local {{
    kubernetes cluster.local {{
        kubeconfig {folder}/kubeconfig
        ttl 30
    }}
}}
""",
}
VOLUME = """
apiVersion: v1
kind: PersistentVolume
metadata: {{name: {name}}}
spec:
  capacity: {{storage: 1Gi}}
  accessModes: [ReadWriteOnce]
  local: {{path: /srv/{name}}}
  nodeAffinity:
    required:
      nodeSelectorTerms: [{{matchExpressions: [{{key: kubernetes.io/hostname, operator: Exists}}]}}]
"""


def pod_network(node: Node) -> IPv4Network:
    return list(IPv4Network(PODS).subnets(new_prefix=24))[IPv4Address(node.address).packed[-1]]


class KubernetesSite(Site):
    page = "howto/kubernetes.md"
    settings_file = "kustomization.yaml"
    node_numbers = (1,)
    programs = ("kubectl", "kubelet", "kube-apiserver", "etcd", "coredns", "containerd", "ctr", "openssl")

    @property
    def workers(self) -> list[Node]:
        return self.nodes[1:] or self.nodes

    @property
    def addresses(self) -> list[str]:
        return [node.address for node in self.workers_with("haproxy")]

    def start_cluster(self) -> None:
        if not (self.nodes[0].folder / "kubeconfig").exists():
            self._create_certificate()
            self.rig.on_all_hosts(partial(self._write_settings, token=secrets.token_hex(16)))
        self._start_control_plane()
        self.rig.on_all_hosts(self._start_node)
        wait_until(lambda: self.type("kubectl get serviceaccount default"), "the controllers run")

    def _write_settings(self, node: Node, token: str) -> None:
        control_plane = self.nodes[0]
        values = {"token": token, "address": control_plane.address, "ca": control_plane.folder / "cert.pem"}
        values |= {"folder": node.folder, "pods": pod_network(node), "pause": PAUSE_IMAGE, "cni": CNI_PLUGINS}
        (node.folder / "cni").mkdir()
        for name, text in FILES.items():
            (node.folder / name).write_text(text.format(**values))

    def _create_certificate(self) -> None:
        node = self.nodes[0]
        node.sh(f"""
            cd {node.folder}
            openssl req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=rig -keyout key.pem -out cert.pem \
                -addext subjectAltName=IP:{node.address}""")

    def _start_control_plane(self) -> None:
        node = self.nodes[0]
        node.start("etcd --data-dir /var/lib/etcd")
        node.start(
            f"kube-apiserver --etcd-servers http://127.0.0.1:2379 --advertise-address {node.address} "
            f"--service-cluster-ip-range {SERVICES} --token-auth-file tokens.csv --authorization-mode RBAC "
            "--tls-cert-file cert.pem --tls-private-key-file key.pem --service-account-issuer rig "
            "--service-account-key-file key.pem --service-account-signing-key-file key.pem "
            "--kubelet-preferred-address-types InternalIP"
        )
        wait_until(lambda: self.type("kubectl get --raw /readyz"), "the API server is ready")
        options = "--kubeconfig kubeconfig --leader-elect=false --secure-port 0"
        node.start(f"kube-scheduler {options}")
        node.start(
            f"kube-controller-manager {options} --root-ca-file cert.pem --flex-volume-plugin-dir volumes"
        )
        node.start("coredns -conf Corefile")

    def _start_node(self, node: Node) -> None:
        for worker in self.workers:
            if worker is not node:
                node.sh(f"ip route replace {pod_network(worker)} via {worker.address}")
        if node in self.workers:
            self._start_worker(node)

    def _start_worker(self, node: Node) -> None:
        self.rig.ip(f"route replace {pod_network(node)} via {node.address}")
        node.sh(f"""
            iptables -P FORWARD ACCEPT
            for key in {MACHINE_WIDE_SETTINGS}; do
                cat /proc/sys/$key >/run/${{key##*/}}
                mount --bind /run/${{key##*/}} /proc/sys/$key
            done""")
        node.start("containerd --config containerd.toml", manages_cgroups=True)
        node.build_pause_image()
        wait_until(lambda: node.sh("ctr version"), "containerd runs")
        node.sh(f"docker save {PAUSE_IMAGE} | {IMPORT_IMAGE}")
        self.start_kubelet(node)
        # With zeros, kube-proxy leaves the conntrack settings alone.
        node.start(
            f"kube-proxy --kubeconfig kubeconfig --cluster-cidr {PODS} --conntrack-max-per-core 0 "
            "--conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0 --oom-score-adj 0"
        )

    def start_kubelet(self, node: Node) -> None:
        kubelet = f"kubelet --kubeconfig kubeconfig --config kubelet.yaml --node-ip {node.address}"
        node.start(kubelet, manages_cgroups=True)
        wait_until(lambda: self.is_ready(node), f"{node.name} is ready")

    def is_ready(self, node: Node) -> bool:
        return " Ready" in self.type(f"kubectl get node {node.name}")

    def push_command(self) -> str:
        imports = (f"ssh root@{node.address} {IMPORT_IMAGE} <~/image.tar" for node in self.workers)
        return " && ".join(["command docker save $2 >~/image.tar", *imports])

    def start(self) -> None:
        super().start()
        status = json.dumps(
            {"status": {"loadBalancer": {"ingress": [{"ip": node.address} for node in self.workers]}}}
        )
        self.type(f"kubectl patch service site --subresource status -p '{status}'")

    def copy_released_manifests(self) -> None:
        extract(LAST_RELEASE, self.home / "released", "deploy/kubernetes")
        self.type("rm -r gossip && cp -r ~/released/deploy/kubernetes gossip")

    def _pods(self, name: str) -> list[dict[str, Any]]:
        return json.loads(self.type(f"kubectl get pods -l app.kubernetes.io/name={name} -o json"))["items"]

    def pod_nodes(self, name: str) -> dict[str, str]:
        """Return the name of each pod's node, by the pod's name. `name` is "web" or "haproxy"."""
        return {pod["metadata"]["name"]: pod["spec"].get("nodeName", "") for pod in self._pods(name)}

    def workers_with(self, name: str) -> list[Node]:
        used = self.pod_nodes(name).values()
        return [node for node in self.workers if node.name in used]

    def wait_for_rotation(self, count: int = REPLICAS) -> None:
        wait_until(lambda: len(self.balancers()) == BALANCERS, "the old load balancers have stopped")
        super().wait_for_rotation(count)

    def health_check_port(self) -> int:
        """Return the port on which a node tells the provider whether it has a ready load balancer."""
        return int(self.type("kubectl get service site -o jsonpath={.spec.healthCheckNodePort}"))

    @contextmanager
    def provider(self, health_check_port: int) -> Iterator[Provider]:
        """Check the workers as a provider's load balancer does. The block runs in the switch's network."""
        addresses = [node.address for node in self.workers]
        with self.rig.on_switch(), running_provider(addresses, health_check_port) as provider:
            yield provider

    def maintain(self, node: Node) -> None:
        """Drain the node, and let it take pods again."""
        (command,) = self.blocks("Drain a node")
        self.type(command.replace("node-2", node.name))
        self.type(f"kubectl uncordon {node.name}")

    def servers(self) -> dict[str, str]:
        images = {pod["metadata"]["name"]: pod["spec"]["containers"][0]["image"] for pod in self._pods("web")}
        return {name: image.rpartition(":")[2] for name, image in images.items()}

    def balancers(self) -> set[str]:
        return {pod["metadata"]["uid"] for pod in self._pods("haproxy")}

    def set_replicas(self, count: int) -> None:
        self.edit(r"count: \d+", f"count: {count}")

    def stop_server(self, name: str) -> None:
        self.type(f"kubectl delete pod {name} && kubectl rollout status deployment/web")

    @contextmanager
    def short_deadline(self) -> Iterator[None]:
        self.edit("value: 180", "value: 60")
        try:
            yield
        finally:
            self.edit("value: 60", "value: 180")

    def replicas_of_failed_update(self) -> int:
        return int(self.type("kubectl get deployment web -o jsonpath={.status.updatedReplicas}"))

    def turn_on_https(self) -> None:
        for name in ("volume-0", "volume-1"):
            self.nodes[0].sh(f"mkdir /srv/{name}")
            self.type(f"kubectl apply -f - <<EOT{VOLUME.format(name=name)}EOT")
        super().turn_on_https()

    def prepare_for_long_requests(self) -> None:
        """Do nothing, because the application's pods outlive the load balancers."""

    def replace_balancers(self) -> None:
        (commands,) = self.blocks("Replace the load balancers")
        has_https = "gossip/https" in self.settings.read_text()
        self.type(commands.replace("deployment", "statefulset") if has_https else commands)


@contextmanager
def prepared_site(workers: int, images: Images, home: Path) -> Iterator[KubernetesSite]:
    """Boot a control plane and its workers, and push the images."""
    with docker_hosts(*range(1, workers + 2), kind=Node) as rig:
        site = KubernetesSite(rig, home)
        site.start_cluster()
        site.prepare(images)
        yield site
