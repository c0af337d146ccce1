"""Finds what stands in the way of automatic certificates. All functions block."""

from collections.abc import Iterator
from importlib.util import find_spec
from pathlib import Path

from gossip.agent.config.image_defaults import IS_IN_IMAGE
from gossip.errors import ConfigError
from gossip.system.safe_read import read_bounded
from lb.certificates.automatic.account import check_account
from lb.certificates.settings import CertificateSettings

MAX_CA_FILE_BYTES = 4 * 1024 * 1024
_MOUNTS = Path("/proc/self/mountinfo")


def check_automatic(settings: CertificateSettings, directory: Path) -> Iterator[str]:
    """Yield the warnings about ``acme_email``. The orders are stored below `directory`.

    Raises:
        ConfigError: no order could succeed.
    """
    if settings.acme is None:
        return
    if find_spec("acme") is None:
        raise ConfigError(
            "acme_email needs the Python library acme: use the HAProxy image, or install 'gossip-agent[lb]'"
        )
    if path := settings.acme.ca_file:
        roots = read_bounded(Path(path), "acme_ca_file", MAX_CA_FILE_BYTES)
        if b"CERTIFICATE-----" not in roots:
            raise ConfigError(f"acme_ca_file {path} has no certificate: name a PEM file with the root")
    yield from check_account(settings.acme)
    if not settings.hosts:
        yield "acme_email orders nothing, because no route has a public host name such as shop.example.com"
    if IS_IN_IMAGE and not is_on_volume(directory, _MOUNTS.read_text(errors="replace")):
        yield (
            f"{directory} is not a volume, so each new container orders its certificates again, until the "
            "authority rejects the orders: mount a volume there"
        )


def is_on_volume(directory: Path, mounts: str) -> bool:
    """Return whether `directory` outlasts its container. `mounts` is the text of /proc/self/mountinfo."""
    is_volume = {}
    for line in mounts.splitlines():
        _, _, _, root, mount_point, *_ = line.split()
        is_own_tmpfs = root == "/" and " - tmpfs " in line
        is_volume[Path(mount_point)] = mount_point != "/" and not is_own_tmpfs
    return next((is_volume[each] for each in (directory, *directory.parents) if each in is_volume), False)
