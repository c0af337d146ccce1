"""``gossip-lb check``: checks the prerequisites of a load balancer one by one.

The configuration and HAProxy stay unchanged. The directory is locked during the check, as in a run: the lock
file stays, and half-written files of a killed run are removed. If a gossip-lb is running, it has the lock,
and the check reports that it is running.
"""

import os
import shutil
from collections.abc import Awaitable, Callable, Iterator, Mapping
from functools import partial
from itertools import chain
from pathlib import Path
from typing import TypeVar

import trio
from msgspec import Struct

from gossip.errors import GossipError
from lb.config import LbConfig
from lb.config_loader import conflict_warnings, load_lb_config
from lb.daemon.base_config import backends_by_service, find_base_config, find_files, shares_file, variables_of
from lb.daemon.takeover_check import refuser, validate
from lb.haproxy.api.client import HAProxy
from lb.haproxy.api.command_socket import AbsentError
from lb.haproxy.config.user_config import UserConfig
from lb.haproxy.failover.hung_servers import find_obstacle
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.files.external_edit import OnForeignEdit
from lb.haproxy.files.lock import LockedError
from lb.haproxy.files.origin import FileOnDisk, FileOrigin, read_from_disk
from lb.haproxy.process.descriptor_limit import find_missing_descriptors
from lb.haproxy.process.inspection import files_read_by, has_our_network
from lb.haproxy.process.master_process import version_of
from lb.haproxy.process.port_check import find_unbindable
from lb.haproxy.render.lint import about_checks, about_rings, advise
from lb.haproxy.render.managed_block_renderer import MarkedRenderer
from lb.haproxy.render.renderer import ConfigRenderer, Renderer
from lb.haproxy.render.template_check import rehearse, sample
from lb.haproxy.sync.runtime_update import Mode
from lb.haproxy.sync.server_diff import explain_reloads
from lb.haproxy.takeover.import_settings import Adoption, adopt
from lb.haproxy.takeover.take_over import keep_accepted, refusal

PASSED, FAILED = 0, 1
Answer = TypeVar("Answer")


class CheckResult(Struct, frozen=True):
    """The result of one check; `problem` is "" if it passed, `notes` are worth knowing in any case.

    One that `is_doubtful` works, but hardly as it was meant.
    """

    what: str
    problem: str = ""
    notes: tuple[str, ...] = ()
    is_doubtful: bool = False


def check_all(
    overrides: Mapping[str, object], config_file: Path | None, echo: Callable[[str], object]
) -> int:
    """Print a line per finding; return 1 if there is a problem.

    Raises:
        ConfigError: the configuration itself is wrong.
    """
    config = load_lb_config(overrides, config_file)
    code = PASSED
    conflicts = [
        CheckResult(warning, is_doubtful=True) for warning in conflict_warnings(overrides, config_file)
    ]
    for finding in chain(conflicts, _look(config)):
        if finding.problem:
            code = FAILED
            echo(f"FAIL  {finding.what}: {finding.problem}")
        else:
            echo(f"{'WARN' if finding.is_doubtful else 'ok':<4}  {finding.what}")
        for note in finding.notes:
            echo(f"      {note}")
    return code


def _look(config: LbConfig) -> Iterator[CheckResult]:
    file = ConfigFile(config.target, config.validator)
    has_binary = shutil.which(config.haproxy_binary) is not None
    missing = f"no such program (apt-get install {config.haproxy_binary}, or see --haproxy-binary)"
    yield CheckResult(f"{config.haproxy_binary} is installed", "" if has_binary else missing)
    swapping = _look_at_directory(file)
    yield swapping
    found = _find(file)
    adoption = None
    if found.is_somebodys and found.content is not None and not shares_file(config, found):
        adoption = keep_accepted(adopt(found.content, str(config.sockets.admin)), refuser(file, config))
    renderer, rendered, problem = _render_sample(config, found, adoption)
    yield _look_at_file(file, found, adoption, config)
    if isinstance(renderer, MarkedRenderer):
        origin = config.template or file.target
        yield CheckResult(f"{origin} can get servers, and every line of it stays", notes=advise(renderer))
    if len(config.backends) > 1:
        yield _look_at_tags(config)
    yield CheckResult("the template renders, and only its server lines depend on members", problem)
    haproxy = HAProxy(config.sockets, runtime_timeout=config.runtime_timeout)
    running, silence = trio.run(_ask, haproxy.master.processes)
    if rendered is not None:
        yield from _look_at_health(renderer, config)
        if has_binary and not swapping.problem:
            yield _validate(file, rendered, config, renderer)
            yield _look_at_joins(rendered, config)
            process = "self" if running is None else running.master
            if running is not None or config.start_haproxy:
                lack = find_missing_descriptors(rendered, process)
                yield CheckResult("haproxy can open enough files", lack)
        before = found.content if running is not None else None
        if has_our_network(config.sockets.present_master()):
            problem = find_unbindable(before, rendered, variables_of(config))
            yield CheckResult("haproxy can listen on the configured addresses", problem)
    yield from _look_at_sockets(config)
    if running is None and not config.start_haproxy:
        yield CheckResult("haproxy's master answers", silence)
    elif running is not None:
        yield CheckResult("haproxy's master answers")
        yield _look_at_files(config)
        yield _look_at_worker(config, haproxy, will_have_socket=rendered is not None)


def _look_at_tags(config: LbConfig) -> CheckResult:
    """Report which backend members get into."""
    others, do = backends_by_service(config)
    if others:
        return CheckResult(f"only services are in backend {', '.join(others)}", notes=(do,))
    note = f"a member without the tag {config.backend_tag} serves in {config.backends[0]}"
    return CheckResult(f"the tag {config.backend_tag} names the backend of a member", notes=(note,))


def _look_at_health(renderer: ConfigRenderer | None, config: LbConfig) -> Iterator[CheckResult]:
    """Report backends in which an application that only answers errors goes on getting requests."""
    if renderer is not None and (note := about_checks(renderer, sample(config.plan()))):
        yield CheckResult(note, is_doubtful=True)


def _look_at_joins(rendered: bytes, config: LbConfig) -> CheckResult:
    """Report what takes the way by commands away."""
    if config.mode is Mode.RELOAD:
        return CheckResult("each server that joins costs a reload, as --mode=reload says")
    notes = tuple(explain_reloads(rendered, version_of(config.haproxy_binary)))
    return CheckResult("servers join by reloads" if notes else "servers join without a reload", notes=notes)


def _look_at_worker(config: LbConfig, haproxy: HAProxy, *, will_have_socket: bool) -> CheckResult:
    """Ask the worker; a socket that it does not have yet is made by the first reload of a run."""
    path = config.sockets.admin
    obstacle, _ = trio.run(_ask, partial(find_obstacle, haproxy))
    notes = (f"requests at a frozen host may fail: {obstacle}",) if obstacle else ()
    try:
        trio.run(haproxy.runtime.digest)
    except AbsentError as error:
        if will_have_socket and path.parent.is_dir():
            what = f"haproxy gets a socket for commands, {path}, by the first reload"
            return CheckResult(what, notes=notes)
        missing = "" if path.parent.is_dir() else f"; create the directory {path.parent}"
        return CheckResult("haproxy's worker answers", f"{error}{missing}")
    except GossipError as error:
        return CheckResult("haproxy's worker answers", str(error))
    return CheckResult("haproxy's worker answers", notes=notes)


def _validate(
    file: ConfigFile, rendered: bytes, config: LbConfig, renderer: ConfigRenderer | None
) -> CheckResult:
    """Let HAProxy judge the file; its warnings are worth knowing, too."""
    what = "haproxy accepts the result"
    try:
        if config.template and isinstance(renderer, MarkedRenderer):
            try:  # alone, so that HAProxy names the lines as their owner sees them
                validate(file, renderer.base, config)
            except GossipError as error:
                return CheckResult(what, str(error).replace(str(file.target), config.template))
        warnings = validate(file, rendered, config)
        others = [other.content for other in find_files(config).others]
    except GossipError as error:
        return CheckResult(what, str(error))
    notes = (*(f"haproxy warns: {line}" for line in warnings), *about_rings((rendered, *others)))
    return CheckResult(what, notes=notes)


def _look_at_directory(file: ConfigFile) -> CheckResult:
    what = f"files can be swapped in {file.directory}"
    try:
        trouble = file.open()
    except LockedError as error:
        return CheckResult(f"gossip-lb is already running here (process {error.holder})")
    except GossipError as error:
        return CheckResult(what, str(error))
    file.close()
    return CheckResult(what, trouble)


def _look_at_file(
    file: ConfigFile, found: FileOnDisk, adoption: Adoption | None, config: LbConfig
) -> CheckResult:
    """Report whose file it is and, before a take-over, what that would carry over and lose."""
    if adoption is not None:
        carried = adoption.carried
        kept = len(carried.settings) + len(carried.global_lines) + len(carried.defaults_lines)
        notes = [f"a take-over carries over {kept} lines of global and defaults"]
        notes += [f"a take-over loses {loss}" for loss in adoption.lost]
        if found.content is not None and (backends := UserConfig(found.content).backends):
            notes.append(f"--backend {backends[0]} loses nothing: it only adds servers to that backend")
        if config.take_over:
            return CheckResult(f"{file.target} may be taken over", notes=tuple(notes))
        return CheckResult(f"{file.target} is a file of gossip-lb", refusal(file), tuple(notes))
    if shares_file(config, found):
        return CheckResult(f"{file.target} is yours, except for marked lines")
    if found.content is None or found.origin is FileOrigin.OURS:
        is_there = "not there yet" if found.content is None else "a file of gossip-lb"
        return CheckResult(f"{file.target} is {is_there}")
    fate = (
        "the edit stays, so nothing is swapped"
        if config.on_foreign_edit is OnForeignEdit.HOLD
        else "our version is restored"
    )
    note = f"somebody else edited it: a copy will be kept, and {fate} (--on-foreign-edit)"
    return CheckResult(f"{file.target} is a file of gossip-lb", notes=(note,))


def _find(file: ConfigFile) -> FileOnDisk:
    try:
        return read_from_disk(file)
    except GossipError:
        return FileOnDisk(None, None)  # the finding about the directory has the reason


def _render_sample(
    config: LbConfig, found: FileOnDisk, adoption: Adoption | None
) -> tuple[ConfigRenderer | None, bytes | None, str]:
    """Render made-up servers into each backend; return renderer and file, or why there is none."""
    renderer: ConfigRenderer | None = None
    try:
        if adoption is None or config.read_plain() is not None:
            renderer = find_base_config(config, found).renderer
        else:
            renderer = Renderer(config.render_here(adoption.carried), config.read_template())
        return renderer, rehearse(renderer, config.plan(), str(config.sockets.admin)), ""
    except GossipError as error:
        return renderer, None, str(error)


def _look_at_sockets(config: LbConfig) -> Iterator[CheckResult]:
    """Check the directories in which HAProxy and we create files; a running HAProxy has created its own."""
    sockets = config.sockets
    made_by_us = (sockets.state_file.parent,)
    made_by_child = (sockets.master.parent, sockets.admin.parent) if config.start_haproxy else ()
    for directory in dict.fromkeys((*made_by_child, *made_by_us)):
        problem = ""
        if not directory.is_dir():
            problem = "no such directory (create it)"
        elif not os.access(directory, os.W_OK | os.X_OK):
            problem = "permission denied (this user must be allowed to write there)"
        yield CheckResult(f"sockets and state can be created in {directory}", problem)


def _look_at_files(config: LbConfig) -> CheckResult:
    """Report whether the running HAProxy reads our file, and what it reads besides."""
    what = f"haproxy reads {config.target}"
    found = files_read_by(config.sockets.present_master(), config.target)
    names = ", ".join(str(path) for path in found if path != config.target)
    if found and config.target not in found:
        return CheckResult(what, f"it reads {names} (see --config-path and --master-socket)")
    return CheckResult(what, notes=(f"it also reads {names}: what they say counts, too",) if names else ())


async def _ask(question: Callable[[], Awaitable[Answer]]) -> tuple[Answer | None, str]:
    """Return the answer of a running HAProxy, or why there is none."""
    try:
        return await question(), ""
    except GossipError as error:
        return None, str(error)
