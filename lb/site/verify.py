"""Finds the problems of a `Site` that only HAProxy or this host can reveal. All functions block.

``gossip-lb check`` runs every kind of check. Only `STOP_A_START` stops a start, and only `STOP_A_RELOAD`
rejects a reload. So ``gossip-lb check`` can fail although gossip-lb would start. A start needs fewer checks,
because HAProxy keeps its last good configuration if it rejects the new one.
"""

import os
from collections.abc import Callable, Collection, Iterator
from enum import Enum, auto
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

from gossip.errors import ConfigError, GossipError
from gossip.text.escape import one_line
from lb.certificates.published import Published
from lb.haproxy.api.reload_state import EMPTY_STATE
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.process.port_check import find_unbindable
from lb.haproxy.render.lint import ring_notes
from lb.haproxy.render.renderer import Renderer
from lb.haproxy.takeover.import_settings import Carried
from lb.policy.plan import make_plan
from lb.settings.config import LbConfig
from lb.site.host_facts import render_for_host
from lb.site.model import Site
from lb.status.certificates import uncovered_hosts


class Check(Enum):
    """The kinds of problem that `verify` finds."""

    SYNTAX = auto()
    PORTS = auto()
    SOCKET_DIRECTORIES = auto()
    PERMISSIONS = auto()
    CERTIFICATES = auto()


STOP_A_START = (Check.SOCKET_DIRECTORIES,)
STOP_A_RELOAD = (Check.SYNTAX, Check.PORTS)


class Finding(NamedTuple):
    """The result of one check.

    `problem` is empty if the check passed. `notes` are printed in either case. `is_warning` marks a setup
    that works but is probably not what the operator intended.
    """

    what: str
    problem: str = ""
    notes: tuple[str, ...] = ()
    is_warning: bool = False


class Candidate(NamedTuple):
    """A site, and the `content` that it would give `file`. `running` is what HAProxy runs, if it runs."""

    site: Site
    file: ConfigFile
    content: bytes
    running: bytes | None = None


def verify(candidate: Candidate, checks: Collection[Check]) -> Iterator[Finding]:
    """Yield the findings of `checks`."""
    if Check.SYNTAX in checks:
        yield _check_syntax(candidate)
    site, _, content, running = candidate
    # HAProxy's validation accepts a port that is in use, and every later update would then fail.
    if Check.PORTS in checks:
        master = site.settings.sockets.existing_master()
        problem = find_unbindable(running, content, site.files.variables, master=master)
        if problem is not None:
            yield Finding("haproxy can listen on the configured addresses", problem)
    if Check.SOCKET_DIRECTORIES in checks:
        yield from _check_socket_directories(site)
    if Check.PERMISSIONS in checks:
        yield from _check_permissions(site.settings)
    if Check.CERTIFICATES in checks and site.certificates is not None:
        yield from check_certificates(site.settings, site.certificates)


def require(candidate: Candidate, checks: Collection[Check]) -> None:
    """Raise `ConfigError` for the first of `checks` that fails."""
    for finding in verify(candidate, checks):
        if finding.problem:
            raise ConfigError(finding.problem)


def _check_syntax(candidate: Candidate) -> Finding:
    site, file, content, _ = candidate
    what, validate = "haproxy accepts the generated configuration", partial(_validate, file, site.settings)
    try:
        warnings = validate(content)
    except GossipError as error:
        return Finding(what, site.explain_rejection(error, validate))
    rings = ring_notes((content, *(other.content for other in site.files.others)))
    return Finding(what, notes=(*(f"haproxy warns: {line}" for line in warnings), *rings))


def _check_socket_directories(site: Site) -> Iterator[Finding]:
    """Yield each missing directory. HAProxy would only say that it cannot bind a socket."""
    for directory in dict.fromkeys(path.parent for path in site.new_sockets if not path.parent.is_dir()):
        problem = f"haproxy cannot create its socket: create the directory {directory}"
        yield Finding(f"sockets and state can be created in {directory}", problem)


def _check_permissions(settings: LbConfig) -> Iterator[Finding]:
    sockets = settings.sockets
    own = (sockets.master.parent, sockets.admin.parent) if settings.start_haproxy else ()
    for directory in dict.fromkeys((*filter(Path.is_dir, own), sockets.state_file.parent)):
        problem = ""
        if not directory.is_dir():
            problem = "no such directory (create it)"
        elif not os.access(directory, os.W_OK | os.X_OK):
            problem = "permission denied (this user must be allowed to write there)"
        yield Finding(f"sockets and state can be created in {directory}", problem)


def check_certificates(config: LbConfig, published: Published) -> Iterator[Finding]:
    """Report each file, the routed hosts without a certificate, and the ACME account."""
    found, directory = published.found, published.directory
    notes = (
        *(one_line(f"{each.source}: {', '.join(each.names)}") for each in found.certificates),
        *(one_line(f"not used: {file}: {reason}") for file, reason in found.unused),
    )
    if found.certificates:
        yield Finding(f"certificates are served from {directory}", notes=notes)
    elif not found.automatic_hosts:
        what = f"{directory} has no certificate yet, so only HTTP is served"
        yield Finding(what, notes=notes, is_warning=True)
    for problem in (*found.problems, *filter(None, [published.account_warning])):
        yield Finding(one_line(problem), is_warning=True)
    if found.automatic_hosts:
        yield Finding(f"certificates are ordered from {config.acme_directory}", notes=found.automatic_hosts)
    missing = [host for host in uncovered_hosts(found, config.routes) if host not in found.automatic_hosts]
    if missing and (found.certificates or found.automatic_hosts):
        yield Finding(f"no certificate covers {', '.join(missing)}", is_warning=True)
    if thumbprint := published.thumbprint:
        yield Finding(f"ACME challenges are answered for the account with the thumbprint {thumbprint}")
    elif not config.acme_email:
        yield Finding("no ACME account was found, so ACME challenges go to the backends")


def carried_lines_validator(file: ConfigFile, settings: LbConfig) -> Callable[[Carried], str]:
    """Return a function that validates the lines of a take-over. It returns the error, or "" if they pass."""

    def find_error(carried: Carried) -> str:
        try:
            renderer = Renderer(render_for_host(settings, carried), settings.read_template())
            _validate(file, settings, renderer.render(make_plan((), settings.plan()).plan))
        except GossipError as error:
            return str(error)
        return ""

    return find_error


def _validate(
    file: ConfigFile, settings: LbConfig, content: bytes, shown_as: Path | None = None
) -> tuple[str, ...]:
    """Call `ConfigFile.validate`, also before the first start has created the state file."""
    if settings.sockets.state_file.exists():
        return file.validate(content, shown_as)
    with TemporaryDirectory() as directory:
        # A missing state file causes a warning, which `zero-warning` turns into an error.
        state = Path(directory, "state")
        state.write_bytes(EMPTY_STATE)
        return file.validate(
            content.replace(str(settings.sockets.state_file).encode(), bytes(state)), shown_as
        )
