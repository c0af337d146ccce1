"""Prepares the directory of haproxy.cfg for a start of gossip-lb. All functions block."""

import logging
import os
from contextlib import suppress

from gossip.errors import ConfigError
from gossip.settings.locations import why_directory_is_unreadable
from lb.certificates.service import CertificateService
from lb.haproxy.api.client import HAProxy
from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.config.bind import listeners
from lb.haproxy.config.ipv6 import has_unusable_ipv6
from lb.haproxy.files.config_file import ConfigFile, RejectedError, ValidationTimeoutError
from lb.haproxy.files.edit_backup import OnForeignEdit, back_up_edit
from lb.haproxy.files.fallback_config import FallbackConfig
from lb.haproxy.files.origin import FileOnDisk, FileOrigin, read_from_disk
from lb.haproxy.process.inspection import files_read_by
from lb.haproxy.sync.restore import RestoredServers, restore_servers
from lb.haproxy.sync.target import SyncTarget
from lb.haproxy.takeover.take_over import take_over
from lb.policy.plan import make_plan
from lb.settings.config import LbConfig
from lb.settings.loader import Settings, backends_by_service
from lb.site.load import load_site, open_certificates
from lb.site.lost_lines import lost_frontends
from lb.site.mode import SiteMode
from lb.site.model import Site
from lb.site.verify import STOP_A_START, Candidate, carried_lines_validator, require
from lb.state_files.directory import SwapError
from lb.state_files.lock import LockedError

log = logging.getLogger("lb")

MAX_LOST = 20
"""Maximum number of removed frontend lines that the warning lists."""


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
    site = load_site(config, found, settings.agent, service=certificates)
    unreadable = why_directory_is_unreadable(os.environ) if settings.file is None else ""
    if unreadable and lost_frontends(site, found):
        raise ConfigError(unreadable)  # the lines probably came from a file in that directory
    warn_about_lost_lines(site, found)
    for warning in site.warnings:
        log.warning(warning)
    return site, certificates


def warn_about_lost_lines(site: Site, found: FileOnDisk) -> None:
    """Log the frontend lines of the file `found` that a start with `site` removes."""
    if lost := lost_frontends(site, found):
        do = "to keep the lines, start with the previous --template; 'gossip-lb history' has the old file"
        extra = {"file": site.settings.target, "lost": " | ".join(lost[:MAX_LOST]), "do": do}
        log.warning("clients lose what another template, or other settings, gave them", extra=extra)


def _lock(config: LbConfig, file: ConfigFile) -> None:
    try:
        problem = file.open()
    except LockedError:
        raise
    except ConfigError as error:
        if not config.names_backend or config.template or not config.target.exists():
            raise
        advice = f"--template {config.target} --config-path OTHER leaves it alone, and haproxy reads OTHER"
        raise ConfigError(f"{error}; {advice}") from error
    if problem:
        log.error("haproxy's file stays as it is: it cannot be replaced now", extra={"reason": problem})


def prepare_files(
    site: Site, file: ConfigFile, haproxy: HAProxy, *, is_frozen: bool
) -> tuple[RestoredServers, bytes | None]:
    """Make sure that HAProxy can be started with `file`.

    Return the servers of the previous run, and the content for `write_managed_blocks` if it is needed.

    Raises:
        ConfigError: a directory is missing, or the site cannot be rendered.
        SwapError: HAProxy rejects the initial configuration, or it cannot be written.
    """
    restored = restore_servers(file, site.plan)
    must_write = _must_write(site.settings, file, is_frozen=is_frozen)
    servers = restored.claims if must_write or site.mode is SiteMode.IN_PLACE else ()
    content = site.renderer.render(make_plan(servers, site.plan).plan)
    require(Candidate(site, file, content), STOP_A_START)
    if site.mode is not SiteMode.GENERATED and not site.settings.sockets.state_file.is_file():
        try:  # A missing state file is a warning, which ``zero-warning`` makes an error.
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
    elif site.mode is SiteMode.IN_PLACE:
        return restored, _check_in_place(site, file, content)
    return restored, None


def _must_write(config: LbConfig, file: ConfigFile, *, is_frozen: bool) -> bool:
    """Return whether haproxy.cfg must be written before HAProxy reads it. Save a copy of damaged content."""
    found = read_from_disk(file)
    if found.origin is FileOrigin.OURS and not is_frozen:
        return has_unusable_ipv6(found.content or b"")  # otherwise HAProxy could not start
    if found.origin is not FileOrigin.REPAIRED or found.content is None:
        return found.content is None
    if config.on_foreign_edit is OnForeignEdit.HOLD or is_frozen:
        return False
    back_up_edit(file, found.good, found.content)
    return True


def _check_in_place(site: Site, file: ConfigFile, wanted: bytes) -> bytes | None:
    """Validate the operator's haproxy.cfg. Return `wanted` if gossip-lb must write it to start HAProxy.

    Raises:
        ConfigError: the file does not work, and there is nothing else to start HAProxy with.
    """
    config = site.settings
    if not site.files.is_known and not listeners(wanted, site.files.variables):
        return None  # it may be one of several files, and invalid on its own
    if config.start_haproxy and wanted == site.user_config:
        return None
    try:
        file.validate(wanted)
    except RejectedError as error:
        is_running = bool(files_read_by(config.sockets.existing_master()))
        if config.start_haproxy and not is_running and file.read_good() is None:
            raise ConfigError(f"cannot start haproxy with {file.target}: {error}") from error
        extra = {"file": file.target, "reason": str(error)}
        log.error("haproxy refuses its file: it could not be started again", extra=extra)  # noqa: TRY400
    except SwapError as error:
        log.warning("cannot try the configuration", extra={"reason": str(error)})
    else:
        return wanted if config.start_haproxy else None
    return None


def write_managed_blocks(site: Site, target: SyncTarget, content: bytes) -> None:
    """Replace the operator's haproxy.cfg with the validated `content`, unless the file has changed since.

    Call this only once the agent runs, so that a start that fails leaves the file as it was.
    """
    try:
        target.file.swap(content, may_replace=(site.user_config,), should_validate=False)
        target.changes.expected = content
    except SwapError as error:
        log.warning("cannot try the configuration", extra={"reason": str(error)})
