"""Replaces a file that somebody else wrote: only on request, with a copy, after naming what will be lost.

The copy is ``haproxy.cfg.bak-<UTC time>`` beside the file, byte for byte. The lines carried over from it are
kept in ``.lb.carried``, because from then on the file itself is ours; without that file, those lines are
lost.
"""

import logging
from collections.abc import Callable, Iterable
from pathlib import Path

import msgspec
from msgspec import Struct

from gossip.errors import ConfigError
from lb.haproxy.files.config_file import MAX_CONFIG_BYTES, ConfigFile
from lb.haproxy.files.origin import read_from_disk
from lb.haproxy.render.renderer import RenderConfig
from lb.haproxy.takeover.import_settings import SETTINGS, Adoption, Carried, Loss, adopt
from lb.state_files import DamagedError, load

log = logging.getLogger("lb.deploy.take_over")

CARRIED_NAME = ".lb.carried"
BACKUP = "bak"
MAX_CARRIED_BYTES = MAX_CONFIG_BYTES
MAX_LOGGED_LOSSES = 50


class TakeOver(Struct, frozen=True):
    """The parts kept from a file that was taken over."""

    backup: Path
    adoption: Adoption


def refusal(file: ConfigFile) -> str:
    """Return why a file that somebody else wrote is left alone, and the remedy."""
    return (
        f"cannot use {file.target}: gossip-lb did not write it (--take-over keeps it as "
        f"{file.target.name}.{BACKUP}-TIME and replaces it, --backend NAME only adds servers to it; "
        "'gossip-lb check' says what would be lost; or choose another --config-path)"
    )


def take_over(
    file: ConfigFile, admin_socket: str, *, allowed: bool, refuse: Callable[[Carried], str] = lambda _: ""
) -> TakeOver | None:
    """Prepare the replacement of a foreign file, if there is one; the file itself stays. `file` must be open.

    `refuse` is as for `keep_accepted`.

    Raises:
        ConfigError: somebody else wrote the file and a take-over is not `allowed`.
        SwapError: it cannot be read, or the copy cannot be written.
    """
    found = read_from_disk(file)
    if found.content is None or not found.is_somebodys:
        return None
    if not allowed:
        raise ConfigError(refusal(file))
    adoption = keep_accepted(adopt(found.content, admin_socket), refuse)
    for loss in adoption.lost[:MAX_LOGGED_LOSSES]:
        log.warning("not carried over", extra={"file": file.target, "what": str(loss)})
    backup = file.keep_copy(found.content, BACKUP)
    file.write_beside(CARRIED_NAME, msgspec.json.format(msgspec.json.encode(adoption.carried)) + b"\n")
    extra = {"file": file.target, "copy": backup, "lost": len(adoption.lost)}
    log.warning("foreign configuration file taken over", extra={"event": "lb.take_over", **extra})
    return TakeOver(backup, adoption)


def keep_accepted(adoption: Adoption, refuse: Callable[[Carried], str]) -> Adoption:
    """Return `adoption` without the lines that HAProxy does not take in a new file: they are lost.

    `refuse` returns why a file with these lines is refused, "" if it is not.
    """
    if not refuse(adoption.carried) or refuse(Carried()):
        return adoption  # all are fine, or something else is wrong
    lost: list[Loss] = []

    def fitting(kept: list[_Part], parts: list[_Part]) -> list[_Part]:
        """Return those of `parts` that HAProxy takes together with those that are `kept`."""
        problem = refuse(_joined([*kept, *parts])) if parts else ""
        if not problem:
            return parts
        if len(parts) == 1:
            lost.append(Loss(0, " ".join(parts[0][1:]), problem))
            return []
        half = len(parts) // 2
        first = fitting(kept, parts[:half])
        return first + fitting([*kept, *first], parts[half:])

    carried = adoption.carried
    parts: list[_Part] = [("settings", key, value) for key, value in carried.settings.items()]
    parts += [("global", line) for line in carried.global_lines]
    parts += [("defaults", line) for line in carried.defaults_lines]
    return Adoption(_joined(fitting([], parts)), (*adoption.lost, *lost))


_Part = tuple[str, ...]


def _joined(parts: Iterable[_Part]) -> Carried:
    parts = list(parts)
    return Carried(
        settings={part[1]: part[2] for part in parts if part[0] == "settings"},
        global_lines=tuple(part[1] for part in parts if part[0] == "global"),
        defaults_lines=tuple(part[1] for part in parts if part[0] == "defaults"),
    )


def read_carried(directory: Path) -> Carried:
    """Return the lines and settings that an earlier take-over in this directory carried over.

    If their file is damaged, they are read from the newest copy of the original again.
    """
    path = directory / CARRIED_NAME
    try:
        carried = load(path, Carried, MAX_CARRIED_BYTES) or Carried()
        with_carried(RenderConfig(), carried)
    except (DamagedError, ConfigError) as error:
        carried, source = _carried_again(directory)
        extra = {"file": path, "reason": str(error), "instead": source or "none of them"}
        log.warning("cannot read the carried lines", extra=extra)
    return carried


def _carried_again(directory: Path) -> tuple[Carried, Path | None]:
    """Return what a take-over of the newest original would carry over, and that original."""
    for copy in sorted(directory.glob(f"*.{BACKUP}-*"), reverse=True):
        try:
            with copy.open("rb") as original:
                carried = adopt(original.read(MAX_CONFIG_BYTES), "").carried
            with_carried(RenderConfig(), carried)
        except (OSError, ConfigError):
            continue
        return carried, copy
    return Carried(), None


def with_carried(config: RenderConfig, carried: Carried) -> RenderConfig:
    """Return `config` with the carried settings and lines; a setting that differs from its default wins.

    Raises:
        ConfigError: a carried setting or line cannot be used.
    """
    defaults = {field.name: field.default for field in msgspec.structs.fields(RenderConfig)}
    changes: dict[str, object] = {
        key: value
        for key, value in carried.settings.items()
        if key in SETTINGS and getattr(config, key) == defaults[key]
    }
    if any(line.startswith("log ") for line in carried.global_lines):
        changes["log"] = ""
    # A template prints lines after its settings, and HAProxy takes the last one.
    given = {key.replace("_", "-") for key in SETTINGS if getattr(config, key) != defaults[key]}

    def lines(carried: Iterable[str]) -> list[str]:
        return [line for line in carried if given.isdisjoint(("-".join(line.split()[:2]), *line.split()[:1]))]

    changes["global_lines"] = (*lines(carried.global_lines), *config.global_lines)
    changes["defaults_lines"] = (*lines(carried.defaults_lines), *config.defaults_lines)
    return msgspec.structs.replace(config, **changes)
