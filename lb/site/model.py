"""`Site`: everything that haproxy.cfg is rendered from, apart from the servers."""

from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from lb.certificates.published import Published
from lb.haproxy.config.includes import FileSet
from lb.haproxy.render.https import Https
from lb.haproxy.render.renderer import ConfigRenderer, Renderer
from lb.policy.plan import PlanConfig
from lb.settings.config import LbConfig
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
