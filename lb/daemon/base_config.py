"""Chooses what haproxy.cfg is rendered from: a Jinja2 template, or a user-managed haproxy.cfg.

A user-managed file is watched, so an edit takes effect without a signal. The file is used in one of two ways:

- In place: HAProxy reads the file itself, and gossip-lb changes only the managed blocks.
- As ``--template``: gossip-lb generates a separate haproxy.cfg from the file, and owns all of the result.
"""

import os
import re
from collections.abc import Iterator, Mapping
from pathlib import Path

import msgspec
from msgspec import Struct

from gossip.errors import ConfigError
from lb.config import LbConfig
from lb.haproxy.config.bind import listeners, peers
from lb.haproxy.config.includes import FileSet, read_file_set
from lb.haproxy.config.managed_block import has_managed_block
from lb.haproxy.config.parser import (
    DIGEST_VARIABLE,
    MANAGED_BLOCK_DIGEST_VARIABLE,
    configured_servers,
    sections,
)
from lb.haproxy.files.origin import FileOnDisk
from lb.haproxy.process.inspection import environment, files_read_by
from lb.haproxy.render.https import Https, is_https_line
from lb.haproxy.render.managed_block_renderer import ManagedBlockRenderer
from lb.haproxy.render.renderer import ConfigRenderer, Renderer
from lb.haproxy.render.routes import KEY_PREFIX, VARIABLE_PREFIX
from lb.haproxy.takeover.import_settings import Carried
from lb.policy.plan import PlanConfig, make_plan
from lb.policy.validation import WILDCARDS
from lb.site.host_facts import make_renderer

_ROUTE_SAMPLE = re.compile(r"\{ \S+(?= -m (?:str|end|beg) )")
"""The start of a route's condition, up to the end of its sample expression."""
_USED_WITH_ANY_FILE = ("retry_non_idempotent",)
"""The keys of ``[lb.haproxy]`` that need no warning with a user-managed file."""


class BaseConfig(Struct, frozen=True):
    """The source of haproxy.cfg.

    `followed` is the user-managed file to watch, or None for a Jinja2 template. `files` are the other
    configuration files that HAProxy loads. `settings` are the settings for which `renderer` was made.
    """

    renderer: ConfigRenderer
    settings: LbConfig
    followed: Path | None = None
    is_shared: bool = False  # whether HAProxy reads `followed` itself
    files: FileSet = FileSet()
    warnings: tuple[str, ...] = ()  # the settings that cannot be applied as written, each with the reason

    def renewed(self, config: LbConfig, content: bytes, files: FileSet) -> "BaseConfig":
        """Return the base configuration after the user-managed file or HAProxy's other `files` have changed.

        Raises:
            ConfigError: servers cannot be added to `content`.
        """
        assert self.followed is not None, "a template is read by `find_base_config`"
        return _from_user_config(config, content, self.followed, files, is_shared=self.is_shared)

    def with_https(self, https: Https | None) -> "BaseConfig":
        """Return the base configuration with these certificates. A user-managed file never gets them.

        Raises:
            ConfigError: the template does not support HTTPS.
        """
        if not isinstance(self.renderer, Renderer):
            return self
        return msgspec.structs.replace(self, renderer=self.renderer.with_https(https))

    @property
    def eject_settings(self) -> dict[str, bool | None]:
        """Each backend's ``eject``, or None for the default. In a user-managed file, the default is False."""
        chosen = {
            name: table.eject for name, table in self.settings.backend.items() if table.eject is not None
        }
        default = None if self.followed is None else False
        return {name: chosen.get(name, default) for name in self.settings.backends}

    def is_fragment(self, content: bytes) -> bool:
        """Whether `content` may be a fragment: it has no listener, and HAProxy's other files are unknown."""
        return not self.files.is_known and not listeners(content, self.files.variables)

    def with_static_entries(self, config: PlanConfig) -> PlanConfig:
        """Return `config` extended with the listeners and static servers of the base configuration.

        This keeps members from registering one of HAProxy's own listeners, or the name of a static server.
        The result also has the backends and deploy limits of `settings`, which a reload may have changed.

        Raises:
            ConfigError: the base configuration cannot be rendered.
        """
        current = self.settings.plan()
        config = msgspec.structs.replace(
            config,
            backends=current.backends,
            max_unavailable=current.max_unavailable,
            max_unavailable_by_backend=current.max_unavailable_by_backend,
        )
        content = self.renderer.render(make_plan([], config).plan)
        variables = self.files.variables
        own = {
            (listener.host or WILDCARDS[0], listener.port)
            for text in (content, *(file.content for file in self.files.others))
            for listener in (*listeners(text, variables), *peers(text, variables))
        }
        servers = configured_servers(content)
        static = (
            {(p.name.backend, p.host, p.port): p.name.server for p in servers if p.host is not None}
            if isinstance(self.renderer, ManagedBlockRenderer)
            else {}
        )
        return msgspec.structs.replace(
            config,
            own_listeners=config.own_listeners | own,
            reserved_names=config.reserved_names | {server.name.server for server in servers},
            static_servers=static,
        )


def shares_file(config: LbConfig, found: FileOnDisk) -> bool:
    """Return whether haproxy.cfg is managed in place, which the operator requests by naming a backend.

    This also applies to a file that was generated from a plain ``--template`` once that flag is omitted,
    because the operator's lines then exist only in that file.
    """
    has_user_lines = found.is_user_managed or has_managed_block(found.content or b"")
    return has_user_lines and config.names_backend and not config.take_over and not config.template


def lost_frontends(config: LbConfig, found: FileOnDisk, renderer: ConfigRenderer) -> tuple[str, ...]:
    """Return the frontend lines that `renderer` will remove, because they came from another template.

    Raises:
        ConfigError: the new file cannot be rendered.
    """
    if found.content is None or found.is_user_managed or config.template:
        return ()
    kept = {key for key, _ in _frontend_lines(renderer.render(make_plan((), config.plan()).plan))}
    # Earlier versions and custom templates write each route as a rule of its own.
    kept |= {_route_rule_key(f"use_backend {r.backend} if {r.short_condition}") for r in config.render.routes}
    lost = (line for key, line in _frontend_lines(found.content) if key not in kept)
    # The lines for HTTPS depend on the certificates, which have not been read yet.
    return tuple(line for line in lost if not (config.https.certificates and is_https_line(line)))


def _frontend_lines(content: bytes) -> Iterator[tuple[str, str]]:
    """Yield a key and a description for each frontend line. Keys ignore how a version implements routes."""
    for section in sections(content):
        for line in section.lines if section.keyword in ("frontend", "listen") else ():
            text = " ".join(line.words)
            described = f"{section}: {text}"
            if text.startswith(KEY_PREFIX):
                yield text, text
            elif text.startswith("use_backend ") and _ROUTE_SAMPLE.search(text):
                yield _route_rule_key(text), described
            elif VARIABLE_PREFIX not in text and not text.startswith("."):
                yield described, described


def _route_rule_key(rule: str) -> str:
    return _ROUTE_SAMPLE.sub("{", rule)


def backends_by_service(config: LbConfig) -> tuple[tuple[str, ...], str]:
    """Return the backends that members can join only with a service tag, and a hint on how to set it."""
    _, *others = config.backends
    if config.backend_tag is not None or not others:
        return (), ""
    return tuple(others), (
        f"start the agents of their hosts with --service {others[0]}=PORT, or the tag svc.{others[0]}=PORT"
    )


def find_files(config: LbConfig) -> FileSet:
    """Read the other configuration files of the running HAProxy. This function blocks.

    Raises:
        ConfigError: one of the files cannot be read.
    """
    master = config.sockets.existing_master()
    found = files_read_by(master, config.target)
    return read_file_set(found, config.target, variables_of(config), is_alone=config.start_haproxy)


def variables_of(config: LbConfig) -> Mapping[str, str] | None:
    """Return HAProxy's environment without the digest variables, or None if it is unknown.

    An HAProxy that gossip-lb starts inherits the environment of gossip-lb.
    """
    found = environment(config.sockets.existing_master()) or (
        dict(os.environ) if config.start_haproxy else None
    )
    digest_variables = (DIGEST_VARIABLE, MANAGED_BLOCK_DIGEST_VARIABLE)
    return (
        None
        if found is None
        else {name: value for name, value in found.items() if name not in digest_variables}
    )


def find_base_config(config: LbConfig, found: FileOnDisk, carried: Carried | None = None) -> BaseConfig:
    """Return the base configuration for these settings and the haproxy.cfg on disk. This function blocks.

    `carried` is as for `LbConfig.render_for_host`.

    Raises:
        ConfigError: the template or user-managed file cannot be read or used.
    """
    if shares_file(config, found) and found.content is not None:
        path = Path(config.config_path)
        return _from_user_config(config, found.content, path, find_files(config), is_shared=True)
    if (content := config.read_plain_template()) is not None:
        return _from_user_config(config, content, Path(config.template), find_files(config), is_shared=False)
    try:
        files = find_files(config)
    except ConfigError:
        files = FileSet()  # a template's servers do not depend on the other files
    renderer, warnings = make_renderer(config, found, files, carried)
    return BaseConfig(renderer, config, files=files, warnings=warnings)


def _from_user_config(
    config: LbConfig, content: bytes, path: Path, files: FileSet, *, is_shared: bool
) -> BaseConfig:
    flags = {
        "--listen": config.listen,
        "--route": config.routes,
        "--stats-bind": config.stats_bind,
        "--health-check": config.health_check,
        "--trusted-proxy": config.trusted_proxies,
        **{
            key: getattr(config, key)
            for key in ("health_check_interval", "error_page_503", "proxy_protocol_from")
        },
    }
    if ignored := [flag for flag, value in flags.items() if value]:
        kind = "flag" if ignored[0].startswith("--") else "setting"
        raise ConfigError(
            f"{ignored[0]} has no effect on {path}: write it into that file, and leave out the {kind}"
        )
    if config.https.certificates:
        raise ConfigError(f"[lb.https] has no effect on {path}: write the bind line into that file instead")
    tables = [f"[lb.backend.{name}]" for name, table in config.backend.items() if table.affects_haproxy]
    if tables:
        raise ConfigError(
            f"{tables[0]} has no effect on {path}, except for max_unavailable and eject: write its other "
            "settings into that file"
        )
    variable = MANAGED_BLOCK_DIGEST_VARIABLE if is_shared else DIGEST_VARIABLE
    try:
        renderer = ManagedBlockRenderer(
            content,
            config.backends,
            config.render,
            files=files,
            variable=variable,
            has_weights=config.weight_tag is not None,
        )
    except ConfigError as error:
        raise ConfigError(f"cannot add servers to {path}: {error}") from error
    unused = [
        f"{key} in [lb.haproxy]" for key in config.haproxy.written_keys if key not in _USED_WITH_ANY_FILE
    ]
    unused += ["stats_auth"] if config.stats_auth else []
    warnings = tuple(f"{setting} has no effect on {path}: write it into that file" for setting in unused)
    return BaseConfig(renderer, config, path, is_shared, files, warnings)
