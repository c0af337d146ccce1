"""Installs a version of the Debian packages on a host, and runs commands there."""

from tests.e2e.containers.hosts import Host

FOLDER = "/packages"
INSTALL_TIMEOUT = 300.0


def run_commands(host: Host, lines: list[str]) -> None:
    """Run commands in the directory that contains the packages."""
    host.sh("\n".join([f"cd {FOLDER}", *lines]), INSTALL_TIMEOUT)


def install_version(host: Host, folder: str) -> None:
    """Upgrade or downgrade the host's installed packages to the version in a directory."""
    names = host.sh("dpkg-query -W -f '${Package} ' 'gossip*'").split()
    found = " ".join(f"./{name}_*.deb" for name in names)
    host.sh(f"cd {folder}; apt-get install -qq -y --allow-downgrades {found}", INSTALL_TIMEOUT)


def are_members(balancer: Host, web: Host) -> bool:
    """Return whether both hosts see each other as members."""
    return all(host.statuses() == {"lb-1": "alive", "web-1": "alive"} for host in (balancer, web))
