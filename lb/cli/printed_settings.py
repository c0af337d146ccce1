"""Formats the load balancer's settings for ``--print-config``, including the values that take effect."""

from collections.abc import Iterator
from contextlib import suppress

from msgspec import to_builtins

from gossip.errors import GossipError
from gossip.settings.dump import explain
from gossip.settings.merge import Merged
from gossip.text.toml_writer import inline_text
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.files.origin import FileOnDisk, read_from_disk
from lb.haproxy.render.renderer import Renderer
from lb.haproxy.takeover.import_settings import import_settings
from lb.settings.config import LbConfig
from lb.settings.loader import RENDER_ONLY
from lb.site.load import previewed_site
from lb.site.mode import needs_take_over


def explain_balancer(merged: Merged[LbConfig]) -> Iterator[str]:
    """Yield the lines of the table ``[lb]``, and then the effective values of its tables as comments."""
    config = merged.config
    yield from explain(merged)
    try:
        renderer = _find_renderer(config)
    except GossipError as error:
        yield f"# The values for haproxy.cfg are unknown: {error}".replace("\n", " ")
        return
    if renderer is not None:
        yield from _effective_values(config, renderer)


def _find_renderer(config: LbConfig) -> Renderer | None:
    """Return the renderer that ``gossip-lb run`` would use, or None for a user-managed haproxy.cfg."""
    found, carried = FileOnDisk(None, None), None
    with suppress(GossipError):
        found = read_from_disk(ConfigFile(config.target, config.validator))
    if needs_take_over(config, found) and found.content is not None:
        carried = import_settings(
            found.content if config.take_over else b"", str(config.sockets.admin)
        ).carried
    with previewed_site(config, found, carried) as site:
        return site.renderer if isinstance(site.renderer, Renderer) else None


def _effective_values(config: LbConfig, renderer: Renderer) -> Iterator[str]:
    render = renderer.config.effective
    yield from ("", "# In effect, including defaults and the values that a take-over imported:")
    for key, value in to_builtins(render).items():
        is_shown = key not in (*RENDER_ONLY, "written_keys") and value is not None
        if key == "close_spread_time" and not render.is_set(key):
            yield f"# haproxy.{key} is not set"
        elif is_shown:
            yield f"# haproxy.{key} = {inline_text(value)}"
    for name in config.backends:
        for key, value in to_builtins(render.settings_of(name)).items():
            yield f"# backend.{name}.{key} = {inline_text(value)}"
    for key, value in to_builtins(config.effective_https or {}).items():
        if value is not None:
            yield f"# https.{key} = {inline_text(value)}"
    ports = ", ".join(map(str, sorted(renderer.host.ipv6_ports)))
    yield f"# Ports on which :PORT includes IPv6: {ports or 'none'}"
