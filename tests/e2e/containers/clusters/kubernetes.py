"""Kubernetes on one node, and the site of docs/howto/kubernetes.md.

The test does a cloud provider's part: it gives the Service `site` an address, and creates the volumes.
"""

import json
import secrets
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

from tests.e2e.containers.clusters.node import CNI_PLUGINS, PAUSE_IMAGE
from tests.e2e.containers.clusters.site import Site
from tests.e2e.containers.swarm import wait_until

PODS, SERVICES = "10.244.0.0/24", "10.96.0.0/24"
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
clusters: [{{name: rig, cluster: {{server: "https://{address}:6443", certificate-authority: cert.pem}}}}]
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


class KubernetesSite(Site):
    page = "howto/kubernetes.md"
    settings_file = "kustomization.yaml"
    node_numbers = (1,)
    programs = ("kubectl", "kubelet", "kube-apiserver", "etcd", "coredns", "containerd", "ctr", "openssl")

    def start_cluster(self) -> None:
        if not (self.nodes[0].folder / "kubeconfig").exists():
            self._write_settings()
        self._start_control_plane()
        self._start_node()

    def _write_settings(self) -> None:
        (node,) = self.nodes
        values = {"token": secrets.token_hex(16), "address": node.address, "folder": node.folder}
        (node.folder / "cni").mkdir()
        for name, text in FILES.items():
            (node.folder / name).write_text(
                text.format(**values, pods=PODS, pause=PAUSE_IMAGE, cni=CNI_PLUGINS)
            )
        node.sh(f"""
            cd {node.folder}
            openssl req -x509 -newkey rsa:2048 -nodes -days 2 -subj /CN=rig -keyout key.pem -out cert.pem \
                -addext subjectAltName=IP:{node.address}""")

    def _start_control_plane(self) -> None:
        (node,) = self.nodes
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

    def _start_node(self) -> None:
        (node,) = self.nodes
        self.rig.ip(f"route replace {PODS} via {node.address}")
        node.sh(f"""
            iptables -P FORWARD ACCEPT
            for key in {MACHINE_WIDE_SETTINGS}; do
                cat /proc/sys/$key >/run/${{key##*/}}
                mount --bind /run/${{key##*/}} /proc/sys/$key
            done""")
        node.start("containerd --config containerd.toml", manages_cgroups=True)
        node.build_pause_image()
        wait_until(lambda: node.sh("ctr version"), "containerd runs")
        self.type(f"docker push {PAUSE_IMAGE}")
        kubelet = f"kubelet --kubeconfig kubeconfig --config kubelet.yaml --node-ip {node.address}"
        node.start(kubelet, manages_cgroups=True)
        wait_until(lambda: self.type(f"kubectl wait --for condition=Ready node/{node.name}"), "a ready node")
        # With zeros, kube-proxy leaves the conntrack settings alone.
        node.start(
            f"kube-proxy --kubeconfig kubeconfig --cluster-cidr {PODS} --conntrack-max-per-core 0 "
            "--conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0 --oom-score-adj 0"
        )
        wait_until(lambda: self.type("kubectl get serviceaccount default"), "the controllers run")

    def push_command(self) -> str:
        return f'command docker save $2 | ssh root@{self.addresses[0]} "ctr -n k8s.io images import -"'

    def start(self) -> None:
        super().start()
        status = json.dumps({"status": {"loadBalancer": {"ingress": [{"ip": self.addresses[0]}]}}})
        self.type(f"kubectl patch service site --subresource status -p '{status}'")

    def _pods(self, name: str) -> list[dict[str, Any]]:
        return json.loads(self.type(f"kubectl get pods -l app.kubernetes.io/name={name} -o json"))["items"]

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

    def replace_balancers(self) -> None:
        (commands,) = self.blocks("Replace the load balancers")
        has_https = "gossip/https" in self.settings.read_text()
        self.type(commands.replace("deployment", "statefulset") if has_https else commands)
