"""The networks on which a trial's hosts run. Both exist only in the trial's namespaces."""

import subprocess


class Loopback:
    """Each host is a loopback address. The address of a killed process refuses connections."""

    block = "127.9"

    @property
    def balancer(self) -> str:
        """The address of the load balancer."""
        return f"{self.block}.0.1"

    def add(self, host: str) -> None:
        """Create the host with the address `host`."""

    def command_on(self, host: str, command: list[str]) -> list[str]:
        """Return the command line that runs `command` on `host`."""
        return command


class Bridge(Loopback):
    """Each host is a network namespace with a port on one bridge. The load balancer is on the bridge."""

    block = "10.9"

    def __init__(self) -> None:
        _run("mount -t tmpfs none /run")  # keeps the namespaces' names private
        # Without a fixed address, a bridge takes the address of one of its ports, which may be unplugged.
        _run("ip link add switch address 02:00:00:00:00:01 up type bridge")
        _run(f"ip address add {self.balancer}/16 dev switch")
        _run("ip link add unplugged type bridge")  # stays down, so it drops all packets of its ports

    def add(self, host: str) -> None:
        """Create a namespace and a port, both named after the address `host`."""
        _run(f"ip netns add {host}")
        _run(f"ip link add {host} up master switch type veth peer name eth0 netns {host}")
        for command in ("link set lo up", "link set eth0 up", f"address add {host}/16 dev eth0"):
            _run(f"ip -n {host} {command}")

    def command_on(self, host: str, command: list[str]) -> list[str]:
        """Return the command line that runs `command` in the namespace of `host`."""
        if host == self.balancer:
            return command
        return ["nsenter", f"--net=/run/netns/{host}", *command]


def unplug(host: str) -> None:
    """Disconnect a host of the `Bridge`. No packet passes in either direction, not even ARP."""
    # A port without a bridge would deliver the host's packets to the load balancer, whose namespace it is in.
    _run(f"ip link set {host} master unplugged")


def plug_in(host: str) -> None:
    """Connect an unplugged host again."""
    _run(f"ip link set {host} master switch")


def _run(command: str) -> None:
    subprocess.run(command.split(), check=True)
