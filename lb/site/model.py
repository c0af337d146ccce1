"""`Site`: everything that haproxy.cfg is rendered from, apart from the servers."""

from collections.abc import Iterator
from pathlib import Path

from msgspec import Struct, to_builtins
from msgspec.structs import replace

from gossip.text.toml_writer import inline_text
from lb.certificates.published import Published
from lb.haproxy.config.includes import FileSet
from lb.haproxy.render.https import Https
from lb.haproxy.render.renderer import ConfigRenderer, Renderer
from lb.haproxy.render.template_check import check_template
from lb.policy.plan import Plan, PlanConfig
from lb.settings.config import LbConfig
from lb.settings.loader import RENDER_ONLY
from lb.site.mode import SiteMode


class Site(Struct, frozen=True):
    """The result of `lb.site.load.load_site`."""

    settings: LbConfig
    mode: SiteMode
    renderer: ConfigRenderer
    plan: PlanConfig  # which members become servers; it knows the site's own listeners and static servers
    files: FileSet  # the other configuration files that HAProxy loads
    user_config: bytes | None  # the content of `user_config_path`
    certificates: Published | None  # None without HTTPS
    warnings: tuple[str, ...]  # the settings that cannot be applied as written, each with the reason

    @property
    def user_config_path(self) -> Path | None:
        """The haproxy.cfg that the operator edits, or None if the file comes from a Jinja2 template."""
        if self.mode is SiteMode.GENERATED:
            return None
        return Path(self.settings.config_path if self.mode is SiteMode.IN_PLACE else self.settings.template)

    @property
    def eject_settings(self) -> dict[str, bool]:
        """Whether failing servers are ejected, by backend."""
        tables = self.settings.backend
        return {name: name in tables and bool(tables[name].eject) for name in self.settings.backends}

    def with_certificates(self, certificates: Published | None) -> "Site":
        """Return the site with newer `certificates` for the same settings. Nothing else is read again."""
        if not isinstance(self.renderer, Renderer):
            return self
        renderer = self.renderer.with_https(https_of(self.settings, certificates))
        return replace(self, renderer=renderer, certificates=certificates)


def https_of(settings: LbConfig, certificates: Published | None) -> Https | None:
    """Return the template's values for HTTPS, or None without HTTPS."""
    if certificates is None or settings.effective_https is None:
        return None
    return Https(
        settings.effective_https,
        certificates.crt_list,
        certificates.names,
        certificates.thumbprint,
        certificates.challenge_map,
        certificates.found.automatic_hosts,
        certificates.redirects,
    )


def render_candidate(site: Site, plan: Plan | None) -> bytes:
    """Render the file to verify, with sample servers unless the operator's lines may name those of `plan`.

    Raises:
        ConfigError: the template does not work with servers.
    """
    if site.mode is SiteMode.GENERATED or plan is None:
        return check_template(site.renderer, site.plan, str(site.settings.sockets.admin))
    return site.renderer.render(plan)


def interim_settings(running: Site, fresh: Site) -> LbConfig | None:
    """Return the `running` settings plus the new HTTP backends, or None if no request can move to those."""
    before, after = running.settings, fresh.settings
    added = [name for name in after.http_backends if name not in before.backends]
    moves_requests = before.routes != after.routes or before.backends[0] != after.backends[0]
    if not (added and moves_requests and isinstance(fresh.renderer, Renderer)):
        return None
    # The new backends get their health checks now, although their routes come later.
    tables = {name: table for name, table in fresh.renderer.config.backend.items() if name in added}
    backends = type(before.backends)((*before.backends, *added))
    return replace(before, backends=backends, backend=before.backend | tables)


def effective_values(config: LbConfig, renderer: Renderer) -> Iterator[str]:
    """Yield the values that the template gets, as comments for ``--print-config``."""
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
