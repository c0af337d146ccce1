"""Hosts with their own name service and additional networks, on top of the `net` fixture."""

from pathlib import Path

from tests.support.agents import OURS
from tests.support.netns import run
from tests.support.waiting import eventually

TIMEOUT = 90
EVERYWHERE = ("-bind=0.0.0.0", "-retry-interval=1s")
GATEWAY_NETWORK = (
    "link add gw0 type bridge",
    "addr add 172.18.0.3/16 dev gw0",
    "link set gw0 up",
    "route replace default via 172.18.0.1",
)
"""As in a Swarm task, the default route leads into a network that no other host can reach."""


class Names:
    """The /etc/hosts of the agents that `starter` starts. Other names go to `server`, if there is one."""

    def __init__(self, folder: Path, server: str = "", search: str = ".") -> None:
        folder.mkdir(exist_ok=True)
        self._hosts = folder / "hosts"
        files = {
            "hosts": "",
            "nsswitch.conf": "hosts: files dns\n" if server else "hosts: files\n",
            "resolv.conf": f"nameserver {server}\nsearch {search}\noptions timeout:30 attempts:5\n",
        }
        for name, content in files.items():
            (folder / name).write_text(content)
        mounts = " && ".join(f"mount --bind {folder / name} /etc/{name}" for name in files)
        self.starter = ("unshare", "-m", "sh", "-c", f'{mounts} && RESOLV_MULTI=on exec "$@"', "sh", *OURS)

    def resolve_seed_to(self, *hosts: str) -> None:
        self._hosts.write_text("".join(f"{host} gossip\n" for host in hosts))


def inside(namespace: str, script: str) -> None:
    run("ip", "netns", "exec", namespace, "sh", "-ec", script)


def behind(namespace: str, subnet: str, interface: str) -> tuple[str, ...]:
    """Return `ip` commands that move a new host to SUBNET.2, on a link to `interface` in `namespace`."""
    return (
        "link del eth0",
        f"link add eth0 up type veth peer name {interface} netns {namespace}",
        f"addr add {subnet}.2/24 dev eth0",
        f"route add default via {subnet}.1",
        f"netns exec {namespace} ip addr add {subnet}.1/24 dev {interface}",
        f"netns exec {namespace} ip link set {interface} up",
    )


def wait_for_cluster(*agents) -> None:
    alive = {agent.name: "alive" for agent in agents}
    eventually(lambda: all(agent.statuses() == alive for agent in agents), TIMEOUT, "one cluster")
