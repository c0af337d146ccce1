"""Several Docker hosts on this machine, which reach only each other.

Each host has its own Docker daemon, and its own network, mount, UTS and PID namespaces. A power cut kills
process 1 of the host, and thereby all of its processes. Images, volumes and /srv survive a power cut. All
other directories are this machine's, so a test's temporary files are on every host.

The hosts are plugged into a switch, which has its own namespaces too. The switch is their default gateway and
their name server, but has no route to any other network. Clients run on the switch.

Each namespace ends when its pipe from the test closes, so no process outlives a killed test.
"""

import json
import os
import re
import shlex
import struct
import subprocess
import sys
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager, suppress
from ipaddress import IPv4Address, IPv4Network
from pathlib import Path
from socket import socket
from socketserver import UDPServer
from tempfile import TemporaryDirectory
from threading import Thread
from typing import ClassVar

import pytest

from tests.e2e.containers.engine import BUILD_TIMEOUT, SHOWN_LOG_LINES, Address, EngineError, docker, run
from tests.support.isolation import network_namespace
from tests.support.waiting import eventually

NEEDS_RIG = pytest.mark.needs("root", "netns", "dockerd", "iptables")
MANUAL_SUBNET = IPv4Network("10.0.0.0/24")
"""The addresses that the manual's examples use."""
SWITCH_NUMBER = 254
NO_SUCH_NAME = b"\x81\x83"
"""The flags of a DNS response with the code NXDOMAIN."""
NO_ERROR = b"\x81\x80"
IPV4_QUESTION = b"\0\1\0\1"
"""The type A and the class IN."""
DNS_HEADER = struct.Struct("!2s2sHH4x")
"""The query's ID, the flags, the number of questions and the number of answers."""


class Namespaces:
    """New network, mount, UTS and PID namespaces. The script `setup` runs in them first."""

    def __init__(self, setup: str, parent: Sequence[str] = ()) -> None:
        unshare = ("unshare", "--net", "--mount", "--uts", "--pid", "--kill-child")
        # The shell stays process 1, because it reaps orphans while it waits for `cat`.
        script = f"read -r pid _ </proc/self/stat\nip link set lo up\n{setup}\necho $pid\ncat\nexit"
        self._process = subprocess.Popen(
            [*parent, *unshare, "bash", "-ec", script],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            text=True,
        )
        self.pid = self._process.stdout.readline().strip()
        assert self.pid, f"this script has failed: {setup}"

    def enter(self, *kinds: str) -> list[str]:
        """Return the prefix that runs a command in these kinds of namespaces."""
        return ["nsenter", f"--target={self.pid}", *(f"--{kind}" for kind in kinds)]

    def end(self) -> None:
        """Let process 1 exit. The kernel then kills all other processes."""
        self._process.communicate(timeout=120)


class DockerHost:
    """One host. It is off until `power_on` is called."""

    storage_settings: ClassVar[dict[str, object]] = {"storage-driver": "overlay2"}
    builder_variables: ClassVar[dict[str, str]] = {"DOCKER_BUILDKIT": "0"}
    """Select the builder for `Rig.type`. Every client supports the classic builder."""

    def __init__(self, rig: "Rig", number: int) -> None:
        self.name = f"host-{number}"
        self.address = str(rig.subnet[number])
        self.cgroup = f"{rig.folder.name}-{number}"
        self._rig, self._number = rig, number
        self._folder = rig.folder / self.name
        self.socket = str(self._folder / "docker.sock")
        self._namespaces: Namespaces | None = None
        (self._folder / "srv").mkdir(parents=True)
        (self._folder / "etc").mkdir()

    @property
    def is_on(self) -> bool:
        return self._namespaces is not None

    @property
    def pid(self) -> str:
        """The ID that the host's process 1 has on this machine."""
        return self._namespaces.pid

    @property
    def login(self) -> list[str]:
        """The prefix that runs a command on this host, with none of the test's variables."""
        enter = self._namespaces.enter("net", "mount", "uts", "pid")
        return [*enter, "env", "-i", f"PATH={os.environ['PATH']}", f"HOME={self._folder}"]

    @property
    def client(self) -> list[str]:
        """The prefix that gives a command this host's network and Docker daemon, and changes nothing else."""
        return [*self._namespaces.enter("net"), "env", f"DOCKER_HOST=unix://{self.socket}", "no_proxy=*"]

    def power_on(self) -> None:
        """Boot the host, and wait for its Docker daemon."""
        rig = self._rig
        setup = f"""
            mount -t proc proc /proc
            mount -t tmpfs tmpfs /run
            mount --bind {self._folder}/srv /srv
            [ ! -d /etc/docker ] || mount --bind {self._folder}/etc /etc/docker
            [ -e /etc/resolv.conf ] || install -D /dev/null "$(readlink -m /etc/resolv.conf)"
            mount --bind {rig.folder}/resolv.conf /etc/resolv.conf
            mount --make-rshared /
            hostname {self.name}"""
        self._namespaces = self._create_namespaces(setup)
        card = f"name eth0 address 02:00:00:00:00:{self._number:02x} netns {self._namespaces.pid}"
        rig.ip(f"link add {self.name} up master switch type veth peer {card}")
        self.sh(f"""
            ip address add {self.address}/{rig.subnet.prefixlen} dev eth0
            ip link set eth0 up
            ip route add default via {rig.gateway}""")
        self._write_settings(live_restore=False)
        self.start_docker()

    def _create_namespaces(self, setup: str) -> Namespaces:
        return Namespaces(setup, self._rig.switch.enter("mount"))

    def power_off(self) -> None:
        """Cut the power. The cable is removed first, so that no peer sees a connection close."""
        if self._namespaces is not None:
            try:
                self._rig.ip(f"link delete {self.name}")
            finally:
                self._namespaces.end()
                self._namespaces = None

    def replace_disk(self) -> None:
        """Boot again without any image, container or volume."""
        self.power_off()
        run([*self._rig.switch.enter("mount"), "rm", "-r", f"{self._rig.folder}/disks/{self.name}"])
        self.power_on()

    def _write_settings(self, *, live_restore: bool) -> None:
        settings = {
            "hosts": ["unix:///var/run/docker.sock", f"unix://{self.socket}"],
            "data-root": f"{self._rig.folder}/disks/{self.name}",
            "exec-opts": ["native.cgroupdriver=cgroupfs"],
            "cgroup-parent": f"/{self.cgroup}",
            "live-restore": live_restore,
        }
        (self._folder / "daemon.json").write_text(json.dumps(settings | self.storage_settings))

    def start_docker(self) -> None:
        """Start the daemon. Its Swarm tasks use the host's images without asking a registry."""
        daemon = f"dockerd --config-file {self._folder}/daemon.json </dev/null >>{self._folder}/log 2>&1"
        self.sh(f"DOCKER_SERVICE_PREFER_OFFLINE_IMAGE=1 setsid -f {daemon}")
        eventually(lambda: self.docker("version"), 120, (self._folder / "log").read_text, interval=0.5)

    def stop_docker(self) -> None:
        """Stop the daemon, as an upgrade does. Its containers stop too, unless `live-restore` is on."""
        self.sh("pid=$(cat /run/docker.pid); kill $pid; tail -f -s 0.1 --pid $pid /dev/null")

    def keep_containers(self, keeps: bool) -> None:
        """Turn `live-restore` on or off. With it, containers keep running when the daemon stops."""
        self._write_settings(live_restore=keeps)
        self.sh("kill -HUP $(cat /run/docker.pid)")
        shown = ("info", "-f", "{{.LiveRestoreEnabled}}")
        eventually(lambda: self.docker(*shown) == str(keeps).lower(), what="Docker has read its settings")

    def sh(self, script: str) -> str:
        """Run a script on this host, and return its output."""
        return run([*self.login, "sh", "-ec", script], timeout=BUILD_TIMEOUT)

    def docker(self, *arguments: str) -> str:
        """Run ``docker`` against this host's daemon, and return the output."""
        return docker("-H", f"unix://{self.socket}", *arguments, timeout=BUILD_TIMEOUT)

    def load(self, *images: str, prefix: str = "") -> None:
        """Copy images from this machine's daemon. Names that begin with `prefix` get the manual's names."""
        copy = 'docker save "$@" | docker -H "unix://$0" load -q'
        run(["sh", "-c", copy, self.socket, *images], timeout=BUILD_TIMEOUT)
        for image in images:
            if prefix and image.startswith(prefix):
                self.docker("tag", image, image.replace(prefix, "gossip"))

    def show_logs(self) -> None:
        """Write the end of each container's log to standard output, which pytest shows for a failed test."""
        for name in self.docker("ps", "-a", "--format", "{{.Names}}").split():
            with suppress(EngineError):  # Swarm removes old containers
                lines = self.sh(f"docker logs --tail {SHOWN_LOG_LINES} {name} 2>&1")
                sys.stdout.write(f"--- log of {name} on {self.name}\n{lines}\n")


class _NameServer(UDPServer):
    """Knows only `names`. Without any response, each name that Docker does not know would cost a timeout."""

    def __init__(self, address: str, names: Mapping[str, IPv4Address]) -> None:
        super().__init__((address, 53), None)
        self._names = names

    def finish_request(self, request: tuple[bytes, socket], client_address: Address) -> None:
        query, server = request
        server.sendto(self._response_to(query), client_address)

    def _response_to(self, query: bytes) -> bytes:
        labels, _, rest = query[DNS_HEADER.size :].partition(b"\0")
        name = re.sub(rb"[\x01-\x1f]", b".", labels[1:]).decode(errors="replace")  # the labels' lengths
        address = self._names.get(name)
        if address is None:
            return query[:2] + NO_SUCH_NAME + query[4:]
        type_and_class = rest[:4]
        question = labels + b"\0" + type_and_class
        if type_and_class != IPV4_QUESTION:
            return DNS_HEADER.pack(query[:2], NO_ERROR, 1, 0) + question
        answer = question + struct.pack("!IH", 0, len(address.packed)) + address.packed  # with a TTL of 0
        return DNS_HEADER.pack(query[:2], NO_ERROR, 1, 1) + question + answer


class Rig:
    """The switch and its hosts."""

    def __init__(
        self, folder: Path, subnet: IPv4Network, numbers: Iterable[int], kind: type[DockerHost]
    ) -> None:
        self.folder, self.subnet = folder, subnet
        self.gateway = str(subnet[SWITCH_NUMBER])
        self.names: dict[str, IPv4Address] = {}
        """The records of the name server."""
        (folder / "resolv.conf").write_text(f"nameserver {self.gateway}\n")
        (folder / "disks").mkdir()
        self.hosts = [kind(self, number) for number in numbers]
        self.switch = Namespaces(f"""
            mount -t tmpfs tmpfs {folder}/disks
            ip link add switch up address 02:00:00:00:00:{SWITCH_NUMBER:02x} type bridge
            ip address add {self.gateway}/{subnet.prefixlen} dev switch""")

    def ip(self, arguments: str) -> None:
        """Run ``ip`` on the switch."""
        run([*self.switch.enter("net"), "ip", *arguments.split()])

    def on_all_hosts(self, action: Callable[[DockerHost], object]) -> None:
        """Call `action` for all hosts at the same time."""
        with ThreadPoolExecutor() as pool:
            list(pool.map(action, self.hosts))

    @contextmanager
    def on_switch(self) -> Iterator[None]:
        """Put the sockets, threads and processes that the block creates into the switch's network."""
        with network_namespace(Path(f"/proc/{self.switch.pid}/ns/net")):
            yield

    def type(
        self,
        host: DockerHost,
        commands: str,
        directory: Path,
        docker_config: str,
        timeout: float = BUILD_TIMEOUT,
    ) -> str:
        """Run commands of the manual on `host`. ``ssh root@ADDRESS`` reaches every host that is on."""
        logins = "".join(
            f'root@{each.address}) shift; {shlex.join(each.login)} sh -c "$*" ;; '
            for each in self.hosts
            if each.is_on
        )
        ssh = f"ssh() {{ case $1 in {logins} *) return 255 ;; esac; }}"
        script = f'{ssh}\nsudo() {{ "$@"; }}\ncd {directory}\n{commands}'
        env = {"HOME": str(directory.parent), "DOCKER_CONFIG": docker_config} | host.builder_variables
        return run([*host.client, "sh", "-ec", script], env=env, timeout=timeout)


@contextmanager
def cut_off(pid: int | str) -> Iterator[None]:
    """Drop all IP packets on eth0 of the host to which the process `pid` belongs. The host keeps running.

    ARP still works, as in a cloud's network. So no error tells a peer that the host is gone.
    """
    iptables = ["nsenter", f"--target={pid}", "--net", "iptables", "--wait", "--table=mangle"]

    def change_rules(action: str) -> None:
        run([*iptables, action, "PREROUTING", "-i", "eth0", "-j", "DROP"])
        run([*iptables, action, "POSTROUTING", "-o", "eth0", "-j", "DROP"])

    change_rules("--insert")
    try:
        yield
    finally:
        change_rules("--delete")


def _remove_cgroups(host: DockerHost) -> None:
    root = Path("/sys/fs/cgroup")
    for top in (root / host.cgroup, *root.glob(f"*/{host.cgroup}")):
        for directory, _, _ in os.walk(top, topdown=False):
            with suppress(OSError):
                Path(directory).rmdir()


@contextmanager
def docker_hosts(
    *numbers: int, subnet: IPv4Network = MANUAL_SUBNET, kind: type[DockerHost] = DockerHost
) -> Iterator[Rig]:
    """Boot one host for each number, which is the last part of its address."""
    with ExitStack() as stack:
        folder = stack.enter_context(TemporaryDirectory(prefix="rig-"))  # short enough for sockets
        rig = Rig(Path(folder), subnet, numbers, kind)
        stack.callback(rig.switch.end)
        with rig.on_switch():
            names = stack.enter_context(_NameServer(rig.gateway, rig.names))
        Thread(target=names.serve_forever, daemon=True).start()
        stack.callback(names.shutdown)
        for host in rig.hosts:
            stack.callback(_remove_cgroups, host)
            stack.callback(host.power_off)
        rig.on_all_hosts(DockerHost.power_on)
        try:
            yield rig
        finally:
            for host in rig.hosts:
                if host.is_on:
                    host.show_logs()


@contextmanager
def docker_host_in(network: str) -> Iterator[DockerHost]:
    """Boot one host that also reaches the containers in an internal network of this machine's daemon."""
    (facts,) = json.loads(docker("network", "inspect", network))
    subnet, identity = IPv4Network(facts["IPAM"]["Config"][0]["Subnet"]), facts["Id"][:12]
    with docker_hosts(SWITCH_NUMBER - 1, subnet=subnet) as rig:  # Docker assigns the lowest addresses
        cable = f"up-{identity} up master br-{identity} type veth peer name uplink netns {rig.switch.pid}"
        run(["ip", "link", "add", *cable.split()])
        rig.ip("link set uplink up master switch")
        yield rig.hosts[0]
