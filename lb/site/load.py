"""Builds a `Site` from settings. Every haproxy.cfg that gossip-lb renders comes from `prepare_site`.

All functions block. A running load balancer uses a site only once `lb.daemon.current_site` installs it.
"""

import os
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, nullcontext
from pathlib import Path
from tempfile import TemporaryDirectory

from msgspec.structs import replace

from gossip.agent.config.settings import AgentConfig
from gossip.errors import ConfigError
from gossip.settings.setting import settings_of
from lb.certificates.automatic.settings import orderable_hosts
from lb.certificates.service import CertificateService
from lb.certificates.settings import CertificateSettings
from lb.embed import with_agent_listeners
from lb.haproxy.config.bind import listeners, peers
from lb.haproxy.config.includes import FileSet, read_file_set
from lb.haproxy.config.managed_block import has_managed_block
from lb.haproxy.config.parser import DIGEST_VARIABLE, MANAGED_BLOCK_DIGEST_VARIABLE, configured_servers
from lb.haproxy.files.config_file import GOOD_NAME
from lb.haproxy.files.origin import FileOnDisk
from lb.haproxy.process.inspection import environment, files_read_by
from lb.haproxy.render.https import redirects_in
from lb.haproxy.render.managed_block_renderer import ManagedBlockRenderer
from lb.haproxy.render.render_config import RenderConfig
from lb.haproxy.render.renderer import ConfigRenderer
from lb.haproxy.render.table_key import Key, changed_keys_of, keys_of
from lb.haproxy.takeover.import_settings import Carried
from lb.haproxy.takeover.take_over import rejection_message
from lb.policy.plan import PlanConfig, make_plan
from lb.policy.validation import WILDCARDS
from lb.settings.config import LbConfig
from lb.site.host_facts import make_renderer
from lb.site.mode import GeneratedConfig, InPlaceConfig
from lb.site.model import Site, https_of


def prepare_site(
    settings: LbConfig,
    found: FileOnDisk,
    agent: AgentConfig | None = None,
    previous: Site | None = None,
    *,
    carried: Carried | None = None,
    service: CertificateService | None = None,
) -> Site:
    """Return the site for `settings` and the haproxy.cfg that was `found` on disk.

    Besides reading files, this tries changed health checks on the servers, and has `service` write the
    certificate files that the site names. haproxy.cfg and HAProxy stay as they are.

    The listeners of the embedded `agent` never become servers. `previous` is the site that is in effect.
    `carried` is as for `render_for_host`. `service` prepares the certificates; by default a new one.

    Raises:
        ConfigError: a file cannot be read or used, or the operator's own lines would be lost.
    """
    mode = choose_mode(settings, found, settings.read_plain_template())
    renderer: ConfigRenderer
    certificates = None
    if mode.user_config is None:
        try:
            files = find_files(settings, previous)
        except ConfigError:
            files = FileSet()  # a template's servers do not depend on the other files
        generated, warnings = make_renderer(settings, found, files, carried)
        if (wanted := _certificate_settings(settings)) is not None:
            service = service or open_certificates(settings, found)
            warnings += service.check(wanted)
            certificates = service.prepare(wanted)
        renderer = generated.with_https(https_of(settings, certificates))
        for key in renderer.unused_keys(settings.backends):
            warnings += (f"{key} has no effect: {settings.template} does not print it",)
    else:
        files = find_files(settings, previous)
        renderer, warnings = _user_config_renderer(settings, mode.user_config, files, mode.digest_variable)
    plan = settings.plan() if agent is None else with_agent_listeners(agent, settings.plan())
    plan = _with_static_entries(plan, renderer, files, found)
    waiting = renderer.waiting_in(make_plan([], plan).plan)
    plan = replace(plan, waiting_by_default=frozenset(name for name in waiting if waiting[name].is_default))
    return Site(settings, mode, renderer, plan, files, certificates, warnings)


@contextmanager
def previewed_site(settings: LbConfig, found: FileOnDisk, carried: Carried | None) -> Iterator[Site]:
    """Yield the site without writing to its directory. With `carried`, it is the site after a take-over."""
    if carried is not None:
        settings = replace(settings, take_over=True)
    with TemporaryDirectory() if settings.https_listen else nullcontext() as scratch:
        service = open_certificates(settings, found, Path(scratch)) if scratch else None
        yield prepare_site(settings, found, carried=carried, service=service)


def open_certificates(
    settings: LbConfig, found: FileOnDisk, scratch: Path | None = None
) -> CertificateService:
    """Return a service that continues from the previous run. With `scratch`, it writes only there."""
    target = settings.target
    configs = target, target.with_name(GOOD_NAME)
    latest = found.content if found.is_intact else found.good
    redirected = redirects_in(latest or b"")
    return CertificateService(target.parent, scratch, configs=configs, redirected=redirected)


def find_files(settings: LbConfig, previous: Site | None) -> FileSet:
    """Read HAProxy's other configuration files. While HAProxy is down, they are those of `previous`.

    Raises:
        ConfigError: one of the files cannot be read.
    """
    paths = files_read_by(settings.sockets.existing_master(), settings.target)
    variables = _variables_of(settings)
    if previous is not None:
        known = previous.files
        variables = variables or known.variables
        if not paths and known.is_known:
            paths = (*(f.path for f in known.above), settings.target, *(f.path for f in known.below))
    return read_file_set(paths, settings.target, variables, is_alone=settings.start_haproxy)


def _variables_of(settings: LbConfig) -> Mapping[str, str] | None:
    """Return HAProxy's environment without the digest variables, or None if it is unknown."""
    found = environment(settings.sockets.existing_master())
    if not found and settings.start_haproxy:
        found = dict(os.environ)  # HAProxy will inherit it
    digests = (DIGEST_VARIABLE, MANAGED_BLOCK_DIGEST_VARIABLE)
    return None if found is None else {name: value for name, value in found.items() if name not in digests}


def _certificate_settings(settings: LbConfig) -> CertificateSettings | None:
    if (https := settings.effective_https) is None:
        return None
    return CertificateSettings(
        source=Path(https.certificates) if https.certificates else None,
        retired_hosts=https.retired_hosts,
        account_file=Path(https.acme_account) if https.acme_account else None,
        thumbprint=https.acme_thumbprint,
        acme=settings.acme,
        hosts=orderable_hosts(settings.routes, settings.acme_directory),
        redirect=https.redirect,
    )


def _with_static_entries(
    plan: PlanConfig, renderer: ConfigRenderer, files: FileSet, found: FileOnDisk
) -> PlanConfig:
    """Return `plan` so that no member gets one of HAProxy's own listeners, or the name of a static server."""
    content = renderer.render(make_plan([], plan).plan)
    own = {
        (listener.host or WILDCARDS[0], listener.port)
        for text in (content, *(file.content for file in files.others))
        for listener in (*listeners(text, files.variables), *peers(text, files.variables))
    }
    servers = configured_servers(content)
    if isinstance(renderer, ManagedBlockRenderer):
        closed = renderer.closed_backends(found.content or b"")
        plan = replace(plan, static_servers=renderer.own_endpoints({}), closed_backends=closed)
    return replace(
        plan,
        own_listeners=plan.own_listeners | own,
        reserved_names=frozenset(server.name.server for server in servers),
    )


def _user_config_renderer(
    config: LbConfig, content: bytes, files: FileSet, variable: str
) -> tuple[ManagedBlockRenderer, tuple[str, ...]]:
    """Return the renderer for the operator's haproxy.cfg, and a warning for each setting that it ignores."""
    path = config.template or config.config_path
    names = [name for name in ("listen", "routes") if getattr(config, name)]
    names += [name for name in _ignored(config.template_settings) if name != "stats_auth"]
    if ignored := [settings_of(LbConfig)[name].setting.flag or name for name in names]:
        kind = "flag" if ignored[0].startswith("--") else "setting"
        raise ConfigError(
            f"{ignored[0]} has no effect on {path}: write it into that file, and leave out the {kind}"
        )
    if config.acme_email:
        raise ConfigError(f"acme_email has no effect on {path}: remove the setting, and use certbot or lego")
    if config.https.certificates:
        raise ConfigError(f"[lb.https] has no effect on {path}: write the bind line into that file instead")
    tables = [
        f"[lb.backend.{name}]" for name, own in config.backend.items() if _ignored(changed_keys_of(own))
    ]
    if tables:
        raise ConfigError(
            f"{tables[0]} has no effect on {path}, except for max_unavailable, eject and wait_for_server: "
            "write its other settings into that file"
        )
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
    written = {name: keys_of(RenderConfig)[name] for name in config.haproxy.written_keys}
    unused = [f"{name} in [lb.haproxy]" for name in _ignored(written)]
    unused += ["stats_auth"] if config.stats_auth else []
    return renderer, tuple(
        f"{setting} has no effect on {path}: write it into that file" for setting in unused
    )


def _ignored(keys: Mapping[str, Key]) -> list[str]:
    return [name for name, key in keys.items() if not key.works_in_any_file]


def choose_mode(
    settings: LbConfig, found: FileOnDisk, plain_template: bytes | None
) -> GeneratedConfig | InPlaceConfig:
    """Return the mode for `settings` and the haproxy.cfg that was `found`. No other function decides it.

    Raises:
        ConfigError: the operator's own lines would be lost.
    """
    target = settings.target
    if found.content is None and has_managed_block(found.good or b"") and not settings.template:
        good = target.with_name(GOOD_NAME)
        raise ConfigError(f"{target} is gone: restore it (haproxy ran {good}), or remove both")
    if _is_in_place(settings, found):
        return InPlaceConfig(settings, found.content or b"")
    if has_managed_block(found.content or b"") and not settings.template and not settings.take_over:
        raise ConfigError(
            f"{target} was generated from your own haproxy.cfg: start with that --template again, "
            "with --backend NAME to keep the file's current lines, or with --take-over to replace them"
        )
    if found.user_content is not None and not settings.take_over:
        raise ConfigError(rejection_message(target))
    return GeneratedConfig(settings, plain_template)


def needs_take_over(settings: LbConfig, found: FileOnDisk) -> bool:
    """Return whether `settings` would replace a haproxy.cfg that the operator has written."""
    return found.user_content is not None and not _is_in_place(settings, found)


def _is_in_place(settings: LbConfig, found: FileOnDisk) -> bool:
    """Return whether haproxy.cfg is managed in place, which the operator requests by naming a backend.

    This also applies to a file that was generated from a plain ``--template`` once that flag is omitted,
    because the operator's lines then exist only in that file.
    """
    has_user_lines = found.user_content is not None or has_managed_block(found.content or b"")
    return has_user_lines and settings.names_backend and not settings.take_over and not settings.template
