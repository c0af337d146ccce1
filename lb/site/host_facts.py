"""Completes the settings for a generated haproxy.cfg with what this host allows. All functions block.

Five things depend on the host: the ports that can serve IPv6, the text of the pages, HAProxy's support for
Lua, its ``maxconn``, and the headers that the servers accept in a health check. None of them may stop a site
that works. Where a setting cannot be applied as written, the site keeps what it has, and the operator gets a
warning.

The user of HAProxy's workers, and the way to validate a file, come from the running HAProxy.
"""

import resource
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from functools import cache, partial

import msgspec

from gossip.agent.config.image_defaults import IS_IN_IMAGE
from gossip.errors import ConfigError
from gossip.text.host_port import host_port
from lb.haproxy.backend.traits import waits_by_default
from lb.haproxy.check_trial import has_plain_check, passes, try_check
from lb.haproxy.config.bind import listeners
from lb.haproxy.config.includes import FileSet
from lb.haproxy.config.ipv6 import ipv6_ports, why_no_ipv6
from lb.haproxy.config.maxconn import (
    DESCRIPTORS_PER_CONNECTION,
    is_low,
    limits_connections,
    records_low_maxconn,
)
from lb.haproxy.config.pages import find_page, read_page
from lb.haproxy.config.parsed_config import ParsedConfig, parse_config
from lb.haproxy.config.proxy import CheckRequest
from lb.haproxy.config.user_config import sections_of
from lb.haproxy.files.origin import FileOnDisk
from lb.haproxy.process.inspection import (
    environment,
    files_read_by,
    validation_options,
    worker_maxconn,
    worker_user_and_group,
    working_directory,
)
from lb.haproxy.process.master_process import has_lua
from lb.haproxy.process.validate import FILE_PLACEHOLDER, Validator
from lb.haproxy.render.backend_settings import BackendSettings
from lb.haproxy.render.binds import listener_of, wildcard_port
from lb.haproxy.render.check_headers import keep_working_headers
from lb.haproxy.render.render_config import RenderConfig
from lb.haproxy.render.renderer import Renderer
from lb.haproxy.render.routes import routed_hosts
from lb.haproxy.render.variables import HostFacts
from lb.haproxy.takeover.import_settings import Carried
from lb.haproxy.takeover.take_over import read_carried, with_carried
from lb.settings.config import LbConfig

MAX_CONCURRENT_TRIALS = 16
"""Backends whose health checks are tried at the same time. A dead host delays a trial by seconds."""


def make_renderer(
    config: LbConfig, found: FileOnDisk, files: FileSet, carried: Carried | None
) -> tuple[Renderer, tuple[str, ...]]:
    """Return the renderer for `config`, and a warning for each setting that it does not apply as written.

    `found` is the existing haproxy.cfg, and `files` are HAProxy's other files.

    Raises:
        ConfigError: the template or a page cannot be used.
    """
    render, template = render_for_host(config, carried), config.read_template()
    previous = parse_config(found.content or b"")
    warnings: list[str] = []
    if found.generated_content is not None:
        render = _keep_working_checks(config, render, previous, warnings)
    host = HostFacts(
        _find_ipv6_ports(config, template, previous, files, warnings),
        _read_pages(render, previous, warnings),
        reads_log=config.start_haproxy or IS_IN_IMAGE,
        # A custom validation command may run HAProxy elsewhere, where the script has another path.
        has_lua=not config.validate_command and has_lua(config.haproxy_binary),
        other_sections=tuple(sections_of(files.others)),
        has_low_maxconn=_has_low_maxconn(config, previous),
    )
    return Renderer(render, template, host), tuple(warnings)


def _has_low_maxconn(config: LbConfig, previous: ParsedConfig) -> bool:
    """Return whether HAProxy derives a low ``maxconn`` from its file descriptor limit.

    If the running worker cannot show that, keep what the `previous` file has recorded. A wrong guess would
    cost a reload, and become the target of a rollback. Without a record, assume the limit of this process:
    systemd and the container runtimes give each service the same limit by default.
    """
    if not limits_connections(previous.sections):  # otherwise, the worker's value comes from a line
        running = worker_maxconn(config.sockets.existing_master())
        if running is not None:
            return is_low(running)
    if any(map(waits_by_default, previous.proxies.values())):
        return records_low_maxconn(previous.sections)
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    return is_low(hard_limit // DESCRIPTORS_PER_CONNECTION)


def _keep_working_checks(
    config: LbConfig, render: RenderConfig, previous: ParsedConfig, warnings: list[str]
) -> RenderConfig:
    """Return `render` with those headers of the `previous` health checks that the servers may still need."""
    addresses: dict[str, list[str]] = {}
    for name, server in previous.addresses.items():
        if server.host is not None:
            addresses.setdefault(name.backend, []).append(host_port(server.host, server.port))
    trials = []
    with ThreadPoolExecutor(MAX_CONCURRENT_TRIALS) as pool:
        for backend in (name for name in config.backends if name in addresses):
            wanted, proxy = render.settings_of(backend), previous.proxies[backend]
            request = proxy.check_request
            if request is None or not wanted.health_check or wanted.has_own_check_request:
                continue
            count = cache(partial(_count_passing, addresses[backend] if has_plain_check(proxy) else []))
            written = config.backend.get(backend, BackendSettings())
            hosts = routed_hosts(config.routes, backend)
            trial = pool.submit(keep_working_headers, written, wanted, request, hosts, count)
            trials.append((backend, wanted, trial))
    tables = dict(render.backend)
    for backend, wanted, trial in trials:
        if (kept := trial.result()) != wanted:
            tables[backend] = msgspec.structs.replace(
                tables.get(backend, BackendSettings()),
                health_check_host=kept.health_check_host or "",
                health_check_https=kept.health_check_https,
            )
            warnings.append(
                f"backend {backend}: the health check keeps {_headers(kept)}, because its servers are not "
                f"known to pass it with {_headers(wanted)}: to choose, set health_check_host and "
                f"health_check_https in [lb.backend.{backend}]"
            )
    return msgspec.structs.replace(render, backend=tables)


def _count_passing(addresses: Sequence[str], request: CheckRequest) -> int:
    return sum(map(passes, try_check(request, addresses)))


def _headers(settings: BackendSettings) -> str:
    return (
        " and ".join(f"'{name}: {value}'" for name, value in settings.check_request.headers) or "no headers"
    )


def _find_ipv6_ports(
    config: LbConfig, template: str | None, previous: ParsedConfig, files: FileSet, warnings: list[str]
) -> frozenset[int]:
    """Return the ports on which ``:PORT`` can include IPv6, and has no IPv6 listener of the operator."""
    binds = [bind for _, bind in config.render.binds(config.https_listen)]
    texts = ((template or "").encode(), *(file.content for file in files.others))
    own = [*map(listener_of, binds), *(each for text in texts for each in listeners(text, files.variables))]
    ports = {port for port in map(wildcard_port, binds) if port is not None} - ipv6_ports(own)
    reasons = why_no_ipv6(ports, listeners(previous.content, files.variables))
    warnings += (
        f"port {port} serves only IPv4, because {reason}: to silence this, listen on 0.0.0.0:{port}"
        for port, reason in sorted(reasons.items())
    )
    return frozenset(ports - reasons.keys())


def _read_pages(render: RenderConfig, previous: ParsedConfig, warnings: list[str]) -> dict[str, str]:
    """Return the pages by path. A page whose file has become unusable is kept as haproxy.cfg has it.

    Raises:
        ConfigError: a page cannot be used, and haproxy.cfg has no copy of it.
    """
    wanted = [("error_page_503", render.error_page_503, True)]
    wanted += [("maintenance_page", t.maintenance_page or "", t.maintenance) for t in render.backend.values()]
    pages = {}
    for setting, path, is_served in wanted:
        if not path:
            continue
        try:
            pages[path] = read_page(path, setting)
        except ConfigError as error:
            kept = find_page(previous.sections, path)
            if kept is not None:
                pages[path] = kept
                warnings.append(f"{error}; the previous page is still served")
            elif is_served:
                raise
            else:
                warnings.append(f"{error}; correct this before you set maintenance = true")
    return pages


def render_for_host(settings: LbConfig, carried: Carried | None = None) -> RenderConfig:
    """Return `LbConfig.render` plus the host-specific values: imported settings and an unprivileged user.

    `carried` holds the settings that a take-over would import. The default is what a previous take-over
    imported.

    Raises:
        ConfigError: the settings from a previous take-over cannot be read or used.
    """
    config = with_carried(settings.render, carried or read_carried(settings.target.parent))
    sets_identity = any(line.split()[0] in ("uid", "gid", "user", "group") for line in config.global_lines)
    if config.user is None and config.group is None and not sets_identity:
        identity = worker_user_and_group(
            settings.sockets.existing_master(), is_started_by_us=settings.start_haproxy
        )
        user, group = identity or (None, None)
        config = msgspec.structs.replace(config, user=user, group=group)
    return config


def validator_of(settings: LbConfig) -> Validator:
    """Return the validator for new versions of haproxy.cfg, which imitates the running HAProxy."""
    timeout, master = settings.validate_timeout, settings.sockets.existing_master
    if settings.validate_command:  # a custom command may need gossip-lb's environment instead of HAProxy's
        return Validator(settings.validate_command, timeout, lambda: working_directory(master()))
    return Validator(
        (settings.haproxy_binary, "-c", "-f", FILE_PLACEHOLDER),
        timeout,
        lambda: working_directory(master()),
        lambda: environment(master()),
        lambda: files_read_by(master(), settings.target),
        lambda: validation_options(master()),
        is_haproxy=True,
    )
