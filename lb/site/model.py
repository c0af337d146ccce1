"""`Site`: everything that haproxy.cfg is rendered from, apart from the servers."""

from pathlib import Path

from msgspec import Struct
from msgspec.structs import replace

from lb.haproxy.config.includes import FileSet
from lb.haproxy.render.renderer import ConfigRenderer, Renderer
from lb.policy.plan import PlanConfig
from lb.settings.config import LbConfig
from lb.site.https_files import HttpsFiles
from lb.site.mode import SiteMode


class Site(Struct, frozen=True):
    """The result of `lb.site.load.load_site`."""

    settings: LbConfig
    mode: SiteMode
    renderer: ConfigRenderer
    plan: PlanConfig  # which members become servers; it knows the site's own listeners and static servers
    files: FileSet  # the other configuration files that HAProxy loads
    user_config: bytes | None  # the content of `user_config_path`
    https: HttpsFiles | None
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

    def with_current_certificates(self) -> "Site":
        """Return the site with the certificates that `https` has now. Nothing else is read again."""
        if self.https is None or not isinstance(self.renderer, Renderer):
            return self
        return replace(self, renderer=self.renderer.with_https(self.https.current))
