"""Debian hosts with systemd, run as containers in an internal network."""

import json
import sys
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from tests.e2e.containers.engine import (
    COMMAND_TIMEOUT,
    PROJECT_LABEL,
    Container,
    docker,
    internal_network,
    run,
)
from tests.support.waiting import eventually

SYSTEMD = (
    *(
        "--cgroupns",
        "private",
        "--cap-add",
        "SYS_ADMIN",
        "--cap-add",
        "NET_ADMIN",
        "--cap-add",
        "SYS_PTRACE",
        "--env",
        "container=docker",
    ),
    *("--security-opt", "seccomp=unconfined", "--security-opt", "apparmor=unconfined"),
    *("--tmpfs", "/run:exec", "--tmpfs", "/run/lock", "--tmpfs", "/tmp:exec"),
)

PLAY_TIMEOUT = 300.0
SSH = """#!/bin/sh
# What Ansible takes for ssh: options, the host, and a command.
while [ $# -gt 2 ]; do shift; done
exec docker exec -i "$1" sh -c "$2"
"""


class Host(Container):
    """One host, operated with the same commands that an operator would type."""

    def sh(self, script: str, timeout: float = COMMAND_TIMEOUT) -> str:
        """Run a script as root."""
        return docker("exec", self.id, "sh", "-ec", script, timeout=timeout)

    def attempt(self, script: str) -> tuple[int, str]:
        """Run a script as root that may fail; return its exit code, and its output with errors."""
        *output, code = self.sh(f"set +e; ({script}) 2>&1; echo $?").splitlines()
        return int(code), "\n".join(output)

    def reboot(self) -> None:
        """Shut the host down, start it again, and wait until it accepts commands."""
        docker("restart", "-t", "60", self.id, timeout=120)
        eventually(lambda: is_up(self), what="the host is up")

    def log(self, unit: str) -> str:
        """Return what a unit has logged."""
        return self.sh(f"journalctl -o cat -u {unit}")

    def write(self, path: str, text: str) -> None:
        """Write a file."""
        self.sh(f"mkdir -p $(dirname {path}); printf '%s' '{text}' >{path}")

    def install(self, unit: str, name: str, settings: Mapping[str, str], key: str) -> None:
        """Write the settings and the key, and enable a unit from deploy/systemd."""
        lines = "\n".join(f"{key}={value}" for key, value in settings.items())
        self.sh(f"mkdir -p /etc/gossip; printf '%s\\n' '{lines}' >/etc/gossip/{name}.env")
        self.sh(f"umask 077; printf '%s\\n' '{key}' >/etc/gossip/gossip.key")
        self.sh(f"systemctl enable -q --now --no-block {unit}")

    @property
    def name(self) -> str:
        """The name by which other hosts reach this host."""
        return str(self.inspect()["Config"]["Hostname"])

    def is_active(self, unit: str) -> bool:
        """Whether a unit has started and is ready."""
        return self.sh(f"systemctl is-active {unit} || true") == "active"

    def pid(self, unit: str) -> int:
        """Return the PID of a unit's main process, or 0 if it has none."""
        return int(self.sh(f"systemctl show -P MainPID {unit}"))

    def statuses(self) -> dict[str, str]:
        """Return each member's status by name, according to this host's agent."""
        rows = self.sh("gossip members").splitlines()
        return {row.split()[0]: row.split()[2] for row in rows}


class Hosts:
    """Hosts that can resolve each other's names. `network` has no outside route."""

    def __init__(self, name: str, image: str) -> None:
        self.network = name
        self._image = image
        self._label = f"{PROJECT_LABEL}={name}"
        self.all: list[Host] = []

    def boot(self, name: str, *options: str, image: str = "") -> Host:
        """Boot a host from the given image or the default image, and wait until it accepts commands."""
        names = ("--hostname", name, "--network", self.network, "--network-alias", name)
        identity = docker(
            "run", "-d", "--label", self._label, *names, *SYSTEMD, *options, image or self._image
        )
        host = Host(identity)
        self.all.append(host)
        eventually(lambda: is_up(host), what=f"{name} is up")
        return host

    def power_cycle(self, hosts: Sequence[Host]) -> None:
        """Shut hosts down together, then start them together."""
        docker("stop", "-t", "60", *(host.id for host in hosts), timeout=120)
        docker("start", *(host.id for host in hosts))
        for host in hosts:
            eventually(lambda host=host: is_up(host), what="the host is up")


def is_up(host: Host) -> bool:
    """Return whether the host has finished booting, even if a unit failed."""
    return host.sh("systemctl is-system-running || true") in ("running", "degraded")


@contextmanager
def hosts(name: str, image: str) -> Iterator[Hosts]:
    """Yield a launcher for hosts in a new network, and remove everything afterwards."""
    with internal_network(name):
        made = Hosts(name, image)
        try:
            yield made
        finally:
            if made.all:
                docker("rm", "-f", "-v", *(host.id for host in made.all))


def play(playbook: str, groups: Mapping[str, Sequence[Host]], folder: Path, *options: str) -> str:
    """Run a playbook from deploy/ansible on groups of hosts, using files in `folder`. Return its output."""
    ssh, inventory = folder / "ssh", folder / "hosts.json"
    ssh.write_text(SSH)
    ssh.chmod(0o755)
    # Do not use an INI inventory, because Ansible would parse some container names as numbers.
    named = {
        group: {"hosts": {host.name: {"ansible_host": host.id} for host in members}}
        for group, members in groups.items()
    }
    inventory.write_text(json.dumps(named))
    env = {
        "ANSIBLE_HOME": str(folder),
        "ANSIBLE_PIPELINING": "1",
        "ANSIBLE_REMOTE_USER": "root",
        "ANSIBLE_SSH_EXECUTABLE": str(ssh),
        "ANSIBLE_SSH_TRANSFER_METHOD": "piped",
        "LC_ALL": "C.UTF-8",
    }
    command = (sys.executable, "-m", "ansible", "playbook", *options, "-i", str(inventory))
    return run([*command, f"deploy/ansible/{playbook}.yaml"], env=env, timeout=PLAY_TIMEOUT)
