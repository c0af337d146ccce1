"""Prepares the directory of haproxy.cfg for a start of gossip-lb. All functions block.

`lost_frontends` finds the frontend lines that a start would remove from a generated haproxy.cfg.
"""

import logging
import os
from collections.abc import Iterator, Sequence
from contextlib import suppress

from gossip.errors import ConfigError
from gossip.settings.locations import why_directory_is_unreadable
from gossip.text.shell import command_line
from lb.certificates.service import CertificateService
from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.backend.waiting.plan import NEEDS_RESPONSE
from lb.haproxy.config.ipv6 import has_unusable_ipv6
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.config.parser import WAIT_NAME, sections
from lb.haproxy.files.config_file import ConfigFile, RejectedError, ValidationTimeoutError
from lb.haproxy.files.edit_backup import OnForeignEdit, back_up_edit
from lb.haproxy.files.fallback_config import FallbackConfig
from lb.haproxy.files.origin import FileOnDisk, read_from_disk
from lb.haproxy.process.failed_requests import HOST_CAPTURE
from lb.haproxy.render.forwarded_headers import is_forwarding_rule
from lb.haproxy.render.https import is_https_line
from lb.haproxy.render.routes import KEY_PREFIX, VARIABLE_PREFIX, linear_lookup
from lb.haproxy.sync.restore import RestoredServers, restore_servers
from lb.haproxy.sync.target import SyncTarget
from lb.haproxy.takeover.take_over import take_over
from lb.policy.plan import Registration, make_plan
from lb.settings.config import LbConfig
from lb.settings.loader import Settings, backends_by_service
from lb.site.load import open_certificates, prepare_site
from lb.site.model import Site
from lb.site.verify import STOP_A_START, Candidate, carried_lines_validator, require
from lb.state_files.directory import SwapError
from lb.state_files.lock import LockedError
from lb.status.lost_passwords import warn_about_lost_passwords

log = logging.getLogger("lb")

MAX_LOST = 20
"""Maximum number of removed frontend lines that the warning lists."""

_OWN_LINES = (VARIABLE_PREFIX, NEEDS_RESPONSE, HOST_CAPTURE)


def open_site(settings: Settings, file: ConfigFile) -> tuple[Site, CertificateService]:
    """Lock `file`, take it over if the settings allow that, and load the site. The caller closes `file`.

    Return the site, and the service that has prepared its certificates.

    Raises:
        ConfigError: gossip-lb may not change the file, or cannot use its directory or the settings.
        SwapError: the backup of the file cannot be written.
    """
    config = settings.lb
    others, do = backends_by_service(config)
    if others:
        log.info("backends that take only services", extra={"backends": ",".join(others), "do": do})
    _lock(config, file)
    FallbackConfig(file).restore_original()
    if config.take_over:
        take_over(file, str(config.sockets.admin), refuse=carried_lines_validator(file, config))
    found = read_from_disk(file)
    certificates = open_certificates(config, found)
    site = prepare_site(config, found, settings.agent, service=certificates)
    unreadable = why_directory_is_unreadable(os.environ) if settings.file is None else ""
    if unreadable and (lost_frontends(site, found) or _loses_access_rules(site, found)):
        raise ConfigError(unreadable)  # the lines probably came from a file in that directory
    warn_about_lost_lines(site, found)
    for warning in site.warnings:
        log.warning(warning)
    return site, certificates


def warn_about_lost_lines(site: Site, found: FileOnDisk) -> None:
    """Log the passwords and the frontend lines of the file `found` that a start with `site` removes."""
    warn_about_lost_passwords(parse_config(_previous_content(found)), parse_config(without_servers(site)))
    if lost := lost_frontends(site, found):
        do = "to keep the lines, start with the previous --template; 'gossip-lb history' has the old file"
        extra = {"file": site.settings.target, "lost": " | ".join(lost[:MAX_LOST]), "do": do}
        log.warning("clients lose what another template, or other settings, gave them", extra=extra)


def without_servers(site: Site) -> bytes:
    """Return the haproxy.cfg that `site` has before any member has joined."""
    return site.renderer.render(make_plan((), site.plan).plan)


def _previous_content(found: FileOnDisk) -> bytes:
    """Return the file that the previous run has generated, even if haproxy.cfg was damaged or deleted."""
    return (found.good if found.is_repairable else found.generated_content) or b""


def _loses_access_rules(site: Site, found: FileOnDisk) -> bool:
    """Return whether a backend would lose a password, or a rule such as an address list."""
    return bool(_access_rules(_previous_content(found)) - _access_rules(without_servers(site)))


def _access_rules(content: bytes) -> set[tuple[str, ...]]:
    return {
        (name, *line.words)
        for name, proxy in parse_config(content).proxies.items()
        for line in proxy.effective_lines
        if line.words[:2] in (("http-request", "auth"), ("http-request", "deny"))
    }


def _lock(config: LbConfig, file: ConfigFile) -> None:
    try:
        problem = file.open()
    except LockedError:
        raise
    except ConfigError as error:
        if not config.names_backend or config.template or not config.target.exists():
            raise
        flags = command_line("--template", config.target, "--config-path", "OTHER")
        advice = f"{flags} leaves it alone, and haproxy reads OTHER"
        raise ConfigError(f"{error}; {advice}") from error
    if problem:
        log.error("haproxy's file stays as it is: it cannot be replaced now", extra={"reason": problem})


def prepare_files(site: Site, target: SyncTarget, *, is_frozen: bool) -> RestoredServers:
    """Make sure that HAProxy can be started with haproxy.cfg. Return the servers of the previous run.

    Raises:
        ConfigError: a directory is missing, or the site cannot be rendered.
        SwapError: HAProxy rejects the initial configuration, or it cannot be written.
    """
    file, haproxy = target.file, target.haproxy
    restored = restore_servers(file, site.plan)
    must_write = _prepare_write(site.settings, file, is_frozen=is_frozen)

    def render(servers: Sequence[Registration] = restored.claims) -> bytes:
        return site.renderer.render(make_plan(servers, site.plan).plan)

    content = render() if must_write else render(())
    require(Candidate(site, file, content), STOP_A_START)
    if site.lacks_state_file:
        try:
            haproxy.reset_state_file()
        except HAProxyError as error:
            raise ConfigError(str(error)) from error
    haproxy.truncate_state_file()
    with suppress(SwapError):  # the next swap reports the error
        file.write_script_of(content)
    if must_write:
        try:
            file.swap(content)  # any process may start HAProxy with this file at any time
        except RejectedError as error:
            may_lack_lua = site.plan.waits and not isinstance(error, ValidationTimeoutError)
            if may_lack_lua:  # no restart would help
                raise ConfigError(str(error)) from error
            raise
    else:
        site.mode.prepare_start(target, site.files, render)
    return restored


def _prepare_write(config: LbConfig, file: ConfigFile, *, is_frozen: bool) -> bool:
    """Return whether haproxy.cfg must be written before HAProxy reads it. Save a copy of damaged content."""
    found = read_from_disk(file)
    if found.is_intact and not is_frozen:
        return has_unusable_ipv6(found.content or b"")  # otherwise HAProxy could not start
    if not found.is_repairable or found.content is None:
        return found.content is None
    if config.on_foreign_edit is OnForeignEdit.HOLD or is_frozen:
        return False
    back_up_edit(file, found.good, found.content)
    return True


def lost_frontends(site: Site, found: FileOnDisk) -> tuple[str, ...]:
    """Return the frontend lines in `found` that came from another template, or from other settings."""
    config, content = site.settings, found.generated_content
    if content is None or config.template or site.mode.keeps_existing_lines:
        return ()
    kept = set(_frontend_lines(without_servers(site)))
    # With a restricted socket, each route was a rule of its own.
    route_rules = linear_lookup(config.render.routes)
    lost = (line for line in _frontend_lines(content) if line not in kept and not line.endswith(route_rules))
    # The lines for HTTPS depend on the certificates, which change without the settings.
    return tuple(line for line in lost if not (config.https_listen and is_https_line(line)))


def _frontend_lines(content: bytes) -> Iterator[str]:
    """Describe each route, and each frontend line that does more than implement another setting."""
    for section in sections(content):
        is_frontend = section.keyword in ("frontend", "listen") and section.name != WAIT_NAME
        for line in section.lines if is_frontend else ():
            text = line.directive
            is_own_line = is_forwarding_rule(line) or any(part in text for part in _OWN_LINES)
            is_route = line.words[0] == "use_backend" and "%" not in "".join(line.words[1:2])
            if text.startswith(KEY_PREFIX):
                yield text
            elif is_route or not (text.startswith(".") or is_own_line):
                yield f"{section}: {text}"
