"""Formats the load balancer's settings for ``--print-config``, including the values that take effect."""

from collections.abc import Iterator
from contextlib import suppress

from gossip.errors import GossipError
from gossip.settings.dump import explain
from gossip.settings.merge import Merged
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.files.origin import FileOnDisk, read_from_disk
from lb.haproxy.takeover.import_settings import import_settings
from lb.settings.config import LbConfig
from lb.site.host_facts import validator_of
from lb.site.load import needs_take_over, previewed_site


def explain_balancer(merged: Merged[LbConfig]) -> Iterator[str]:
    """Yield the lines of the table ``[lb]``, and then the effective values of its tables as comments."""
    config = merged.config
    yield from explain(merged)
    try:
        yield from _effective_values(config)
    except GossipError as error:
        yield f"# The values for haproxy.cfg are unknown: {error}".replace("\n", " ")


def _effective_values(config: LbConfig) -> list[str]:
    """Return the values that ``gossip-lb run`` would use, or none for a user-managed haproxy.cfg."""
    found, carried = FileOnDisk(None, None), None
    with suppress(GossipError):
        found = read_from_disk(ConfigFile(config.target, validator_of(config)))
    if needs_take_over(config, found) and found.content is not None:
        carried = import_settings(
            found.content if config.take_over else b"", str(config.sockets.admin)
        ).carried
    with previewed_site(config, found, carried) as site:
        return list(site.effective_values())
