"""Prepares the replacement of a hand-written haproxy.cfg, if the operator has passed ``--take-over``.

The lines that will be lost are logged first. The original is then backed up, byte for byte, as
``haproxy.cfg.bak-<UTC time>``. The lines that are carried over are saved in ``.lb.carried``, because
haproxy.cfg is generated from then on. If ``.lb.carried`` is deleted, those lines are lost.
"""

import logging
from collections.abc import Callable, Iterable, Set
from pathlib import Path

import msgspec

from gossip.errors import ConfigError
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.files.origin import read_from_disk
from lb.haproxy.files.swap import MAX_CONFIG_BYTES
from lb.haproxy.render.render_config import RenderConfig
from lb.haproxy.render.table_key import keys_of
from lb.haproxy.takeover.import_settings import SETTINGS, Carried, ImportResult, Loss, import_settings
from lb.state_files.directory import Directory, SwapError
from lb.state_files.state_file import StateFile

log = logging.getLogger("lb")

CARRIED_NAME = ".lb.carried"
BACKUP = "bak"
MAX_LOGGED_LOSSES = 50
_LINE_OF_SETTING = {name: key.replaces for name, key in keys_of(RenderConfig).items()} | SETTINGS
"""The start of the line in haproxy.cfg that does the same as each setting, or ""."""


def rejection_message(target: Path) -> str:
    """Return the error message for a file that gossip-lb did not write and may not replace."""
    return (
        f"cannot use {target}: gossip-lb did not write it (--take-over keeps it as "
        f"{target.name}.{BACKUP}-TIME and replaces it, --backend NAME only adds servers to it; "
        "'gossip-lb check' says what would be lost; or choose another --config-path)"
    )


def take_over(
    file: ConfigFile, admin_socket: str, *, refuse: Callable[[Carried], str] = lambda _: ""
) -> Path | None:
    """Back up a hand-written haproxy.cfg and save its settings.

    Return the path of the backup, or None if there is no such file. haproxy.cfg itself is not changed.
    `file` must be open. See `keep_accepted` for `refuse`.

    Raises:
        SwapError: the file cannot be read, or the backup cannot be written.
    """
    content = read_from_disk(file).user_content
    if content is None:
        return None
    adoption = keep_accepted(import_settings(content, admin_socket), refuse)
    for loss in adoption.lost[:MAX_LOGGED_LOSSES]:
        log.warning("not carried over", extra={"file": file.target, "what": str(loss)})
    backup = file.back_up(content, BACKUP)
    file.write_sibling(CARRIED_NAME, msgspec.json.format(msgspec.json.encode(adoption.carried)) + b"\n")
    extra = {"file": file.target, "copy": backup, "lost": len(adoption.lost)}
    log.warning("foreign configuration file taken over", extra={"event": "lb.take_over", **extra})
    return backup


def keep_accepted(adoption: ImportResult, refuse: Callable[[Carried], str]) -> ImportResult:
    """Return `adoption` with the lines that HAProxy rejects in a generated file marked as lost.

    `refuse` returns why HAProxy rejects a file with the given lines, or "" if HAProxy accepts it. The
    rejected lines are found by bisection.
    """
    if not refuse(adoption.carried) or refuse(Carried()):
        return adoption  # all lines are accepted, or the file is invalid even without them
    lost: list[Loss] = []

    def accepted(kept: list[_Part], parts: list[_Part]) -> list[_Part]:
        """Return the `parts` that HAProxy accepts in addition to `kept`."""
        problem = refuse(_joined([*kept, *parts])) if parts else ""
        if not problem:
            return parts
        if len(parts) == 1:
            lost.append(Loss(0, " ".join(parts[0][1:]), problem))
            return []
        half = len(parts) // 2
        first = accepted(kept, parts[:half])
        return first + accepted([*kept, *first], parts[half:])

    carried = adoption.carried
    parts: list[_Part] = [("settings", key, value) for key, value in carried.settings.items()]
    parts += [("global", line) for line in carried.global_lines]
    parts += [("defaults", line) for line in carried.defaults_lines]
    return ImportResult(_joined(accepted([], parts)), (*adoption.lost, *lost))


_Part = tuple[str, ...]


def _joined(parts: list[_Part]) -> Carried:
    return Carried(
        settings={part[1]: part[2] for part in parts if part[0] == "settings"},
        global_lines=tuple(part[1] for part in parts if part[0] == "global"),
        defaults_lines=tuple(part[1] for part in parts if part[0] == "defaults"),
    )


def read_carried(directory: Path) -> Carried:
    """Return the lines and settings that a previous take-over in `directory` carried over.

    If ``.lb.carried`` is damaged, they are imported again from the newest backup of the original file.
    """
    path = directory / CARRIED_NAME
    try:
        carried = StateFile(Directory(directory), CARRIED_NAME, Carried).load() or Carried()
        with_carried(RenderConfig(), carried)
    except (SwapError, ConfigError) as error:
        carried, source = _import_from_backup(directory)
        extra = {"file": path, "reason": str(error), "instead": source or "none of them"}
        log.warning("cannot read the carried lines", extra=extra)
    return carried


def _import_from_backup(directory: Path) -> tuple[Carried, Path | None]:
    """Import the newest usable backup. Return the carried lines and the path of that backup."""
    for copy in sorted(directory.glob(f"*.{BACKUP}-*"), reverse=True):
        try:
            with copy.open("rb") as original:
                carried = import_settings(original.read(MAX_CONFIG_BYTES), "").carried
            with_carried(RenderConfig(), carried)
        except (OSError, ConfigError):
            continue
        return carried, copy
    return Carried(), None


def with_carried(config: RenderConfig, carried: Carried) -> RenderConfig:
    """Return `config` plus the carried settings and lines. The operator's settings take priority.

    Raises:
        ConfigError: a carried setting or line cannot be used.
    """
    settings = {key: value for key, value in carried.settings.items() if key in SETTINGS}
    changes: dict[str, object] = {key: value for key, value in settings.items() if not config.is_set(key)}
    changes["written_keys"] = (*config.written_keys, *changes)  # an imported value is not a default either
    # The template prints carried lines after its settings, and HAProxy uses the last occurrence. Drop the
    # lines that would override an explicit setting.
    replaced = {start for key, start in _LINE_OF_SETTING.items() if start and config.is_set(key)}
    global_lines = _without(carried.global_lines, replaced)
    if any(line.startswith("log ") for line in global_lines):
        changes["log"] = ""
    changes["global_lines"] = (*global_lines, *config.global_lines)
    changes["defaults_lines"] = (
        *_without(carried.defaults_lines, replaced - {"log"}),
        *config.defaults_lines,
    )
    return msgspec.structs.replace(config, **changes)


def _without(lines: Iterable[str], starts: Set[str]) -> list[str]:
    """Return the `lines` whose first word and whose first two words are not in `starts`."""
    return [line for line in lines if starts.isdisjoint((*line.split()[:1], " ".join(line.split()[:2])))]
