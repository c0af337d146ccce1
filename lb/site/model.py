"""`Site`: everything that haproxy.cfg is rendered from, apart from the servers.

The renderer is a Jinja2 template, or the operator's own lines plus managed blocks. This module answers the
questions that depend on which of the two it is. `lb.site.mode` says whose file haproxy.cfg is.
"""

from collections.abc import Callable, Iterator
from pathlib import Path

from msgspec import Struct, to_builtins
from msgspec.structs import replace

from gossip.errors import GossipError
from gossip.text.toml_writer import inline_text
from lb.certificates.published import Published
from lb.haproxy.config.includes import FileSet
from lb.haproxy.files.config_file import ValidationTimeoutError
from lb.haproxy.render import lint
from lb.haproxy.render.https import Https
from lb.haproxy.render.managed_block_renderer import ManagedBlockRenderer
from lb.haproxy.render.render_config import RENDER_ONLY
from lb.haproxy.render.renderer import ConfigRenderer, Renderer
from lb.haproxy.render.table_key import changed_keys_of
from lb.haproxy.render.template_check import check_template
from lb.policy.plan import Plan, PlanConfig
from lb.policy.traffic.inputs import Eject
from lb.policy.view import Servers
from lb.settings.config import LbConfig
from lb.site.mode import GeneratedConfig, InPlaceConfig

_EJECT_BY_SETTING = {False: Eject.NEVER, None: Eject.DEAD, True: Eject.FAILING}


class Site(Struct, frozen=True):
    """The result of `lb.site.load.prepare_site`."""

    settings: LbConfig
    mode: GeneratedConfig | InPlaceConfig
    renderer: ConfigRenderer
    plan: PlanConfig  # which members become servers; it knows the site's own listeners and static servers
    files: FileSet  # the other configuration files that HAProxy loads
    certificates: Published | None  # None without HTTPS
    warnings: tuple[str, ...]  # the settings that cannot be applied as written, each with the reason

    @property
    def eject_settings(self) -> dict[str, Eject]:
        """Which servers may be ejected, by backend. The judge never ejects a server in TCP mode."""
        configured = {name: table.eject for name, table in self.settings.backend.items()}
        return {name: _EJECT_BY_SETTING[configured.get(name)] for name in self.settings.backends}

    def with_certificates(self, certificates: Published | None) -> "Site":
        """Return the site with newer `certificates` for the same settings. Nothing else is read again."""
        if not isinstance(self.renderer, Renderer):
            return self
        renderer = self.renderer.with_https(https_of(self.settings, certificates))
        return replace(self, renderer=renderer, certificates=certificates)

    def with_addresses(self, views: Servers) -> "Site":
        """Return the site with the addresses that HAProxy has resolved for the operator's own servers."""
        if not isinstance(self.renderer, ManagedBlockRenderer):
            return self
        static = self.renderer.own_endpoints(views)
        if static == self.plan.static_servers:
            return self
        return replace(self, plan=replace(self.plan, static_servers=static))

    def with_maxconn(self, maxconn: int | None) -> "Site":
        """Return the site for a worker with this `maxconn`, on which the default wait depends."""
        if maxconn is None or not isinstance(self.renderer, Renderer):
            return self
        renderer = self.renderer.with_maxconn(maxconn)
        return self if renderer is self.renderer else replace(self, renderer=renderer)

    def interim_settings(self, fresh: "Site") -> LbConfig | None:
        """Return the settings plus the new HTTP backends of `fresh`, or None if no request moves to those."""
        if not (isinstance(self.renderer, Renderer) and isinstance(fresh.renderer, Renderer)):
            return None  # the operator's file does the routing
        before, after = self.settings, fresh.settings
        added = [name for name in after.http_backends if name not in before.backends]
        moves_requests = before.routes != after.routes or before.backends[0] != after.backends[0]
        if not (added and moves_requests):
            return None
        # The new backends get their health checks now, although their routes come later.
        tables = {name: table for name, table in fresh.renderer.config.backend.items() if name in added}
        backends = type(before.backends)((*before.backends, *added))
        return replace(before, backends=backends, backend=before.backend | tables)

    def render_candidate(self, plan: Plan | None) -> bytes:
        """Render the file to verify, with sample servers unless the operator's lines may name `plan`'s.

        Raises:
            ConfigError: the template does not work with servers.
        """
        if isinstance(self.renderer, Renderer):
            return check_template(self.renderer, self.plan, str(self.settings.sockets.admin))
        # A managed block adds the admin socket, unless another of HAProxy's files defines it.
        return check_template(self.renderer, self.plan) if plan is None else self.renderer.render(plan)

    def explain_rejection(self, error: GossipError, validate: Callable[[bytes, Path | None], object]) -> str:
        """Return why HAProxy has rejected a candidate. `validate` takes a content and the name to show."""
        if self.mode.user_config is None or isinstance(error, ValidationTimeoutError):
            return f"cannot use the {'template' if self.settings.template else 'settings'}: {error}"
        try:  # The file as the operator wrote it has other line numbers.
            validate(self.mode.user_config, self.mode.user_config_path)
        except GossipError as own_error:
            return str(own_error)
        return str(error)

    @property
    def new_sockets(self) -> tuple[Path, ...]:
        """The sockets of an HAProxy that gossip-lb starts, or else the one that a managed block may add."""
        sockets = self.settings.sockets
        if self.settings.start_haproxy:
            return sockets.master, sockets.admin
        return (sockets.admin,) if isinstance(self.renderer, ManagedBlockRenderer) else ()

    @property
    def lacks_state_file(self) -> bool:
        """Whether the state file is missing. The operator's ``zero-warning`` would make that an error."""
        has_user_lines = isinstance(self.renderer, ManagedBlockRenderer)
        return has_user_lines and not self.settings.sockets.state_file.is_file()

    def describe_blocks(self) -> Iterator[tuple[str, tuple[str, ...]]]:
        """Yield a line and notes on what gossip-lb adds to the operator's lines, if there are such lines."""
        if isinstance(self.renderer, ManagedBlockRenderer):
            what = f"{self.mode.user_config_path} can take a managed block, and all your lines are kept"
            yield what, lint.advise(self.renderer)

    @property
    def check_advice(self) -> lint.CheckAdvice:
        """Where the operator corrects a health check: in their own file, or in the settings."""
        return lint.SETTINGS_ADVICE if isinstance(self.renderer, Renderer) else lint.FILE_ADVICE

    def health_check_note(self, plan: Plan) -> str:
        """Return a note that names the HTTP backends of `plan` with only a TCP health check, or ""."""
        if isinstance(self.renderer, ManagedBlockRenderer):
            return lint.health_check_note(self.renderer.proxies, plan, self.check_advice)
        return lint.health_check_note(lint.rendered_backends(self.renderer, plan), plan, self.check_advice)

    def effective_values(self) -> Iterator[str]:
        """Yield the values that a Jinja2 template gets, as comments for ``--print-config``."""
        config, renderer = self.settings, self.renderer
        if not isinstance(renderer, Renderer):
            return
        render = renderer.config.effective
        yield from ("", "# In effect, including defaults and the values that a take-over imported:")
        for key, value in to_builtins(render).items():
            is_shown = key not in RENDER_ONLY and value is not None
            if key == "close_spread_time" and not render.is_set(key):
                yield f"# haproxy.{key} is not set"
            elif is_shown:
                yield f"# haproxy.{key} = {inline_text(value)}"
        for name in config.backends:
            table = render.settings_of(name)
            for key, declared in changed_keys_of(table).items():
                shown = "is set" if declared.is_secret else f"= {inline_text(getattr(table, key))}"
                yield f"# backend.{name}.{key} {shown}"
        for key, value in to_builtins(config.effective_https or {}).items():
            if value is not None:
                yield f"# https.{key} = {inline_text(value)}"
        ports = ", ".join(map(str, sorted(renderer.host.ipv6_ports)))
        yield f"# Ports on which :PORT includes IPv6: {ports or 'none'}"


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
