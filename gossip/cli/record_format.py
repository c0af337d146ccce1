"""Recordings in words: the steps of a file or of its replay, with the times of the agent's log."""

from __future__ import annotations

import reprlib
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import TYPE_CHECKING, cast

import click

from gossip.cli.simulator.report import describe
from gossip.errors import ConfigError, RemoteProtocolError
from gossip.escape import one_line, printable
from gossip.ipc.bodies import Member
from gossip.ipc.case_bodies import Explanation
from gossip.recording.events import apply_events
from gossip.recording.framing import RecordingError, as_recording_error
from gossip.recording.inputs import EFFECTS, NEXT_DEADLINE, VERBS, RecordedCall
from gossip.recording.recording import Recording, decode_recording, read_recording
from gossip.serf.effects import MemberEvent
from gossip.wire.codec import decode

if TYPE_CHECKING:
    from gossip.serf.effects import Effect
    from gossip.serf.members import SerfMember

INDENT = 30
SILENT = (VERBS[EFFECTS], VERBS[NEXT_DEADLINE])
"""Calls that are part of the others."""


def open_recording(file: Path) -> Recording:
    """Return the recording in `file`; ConfigError if there is none."""
    data = read_recording(file)
    try:
        return decode_recording(data)
    except RecordingError as error:
        raise ConfigError(f"cannot read recording {file}: {one_line(str(error))}") from None


@contextmanager
def reading(file: Path) -> Iterator[Recording]:
    """Give the recording in `file`; ConfigError if it is broken, wherever that is found."""
    try:
        yield open_recording(file)
    except RecordingError as error:
        raise ConfigError(f"cannot read recording {file}: {one_line(str(error))}") from None


def headline(recording: Recording) -> str:
    """Return who wrote the recording, and when."""
    return printable(
        f"{recording.node}, {recording.writer} on Python {recording.python}, dumped {recording.at}"
    )


def rows_of(members: Iterable[SerfMember]) -> list[Member]:
    """Return members for `gossip.cli.commands.members`, by name."""
    from gossip.ipc.events import describe as row_of

    with as_recording_error("the member table is broken"):
        return sorted(map(row_of, members), key=lambda member: member.name)


def case_of(name: str, recording: Recording) -> Explanation:
    """Return what the recording tells about a member."""
    from gossip.agent.diagnosis.explain import WallClock, explain_case
    from gossip.agent.diagnosis.member_history import MemberHistory

    table, history = recording.first_table(), MemberHistory()
    for step in recording.steps():
        apply_events(table, step.effects)
        history.observe(step.effects, step.now or 0.0)
    dumped = dumped_at(recording)
    case = history.case(name)
    with as_recording_error("the story is broken"):
        clock = WallClock(recording.now, dumped.timestamp() if dumped else 0.0)
        told = explain_case(name, table.get(name), case, clock)
    is_suspect = case is not None and case.entries[-1].kind in ("suspected", "confirmed")
    return told._replace(observer=recording.node, is_suspect=is_suspect)


def dumped_at(recording: Recording) -> datetime | None:
    """Return when the recording was dumped, None if the file holds no valid time."""
    try:
        return datetime.fromisoformat(recording.at).astimezone(UTC)
    except (ValueError, OverflowError):
        return None


class Narrator:
    """Prints steps: calls with their times, and below each what came of it."""

    def __init__(self, recording: Recording, member: str | None = None) -> None:
        """Print what happened to `member` and the calls that led to it; None: everything."""
        self._dumped = dumped_at(recording)
        self._dumped_now = recording.now
        self._member = member
        self._began: float | None = None
        self._call = ""  # the last one, if it is not printed yet

    def show(self, step: RecordedCall) -> None:
        """Print a step, or keep it until something comes of it; RecordingError if it makes no sense."""
        self._began = step.now if self._began is None else self._began
        with as_recording_error(f"input {step.number} is broken"):
            if step.verb not in SILENT:
                self._call = f"{self._when(step.now):<{INDENT}} {step.number:>6} {printable(_words(step))}"
            effects = [effect for effect in step.effects if self._is_wanted(effect)]
            if self._call and (effects or self._member is None):
                click.echo(self._call)
                self._call = ""
            for effect in effects:
                click.echo(f"{'':>{INDENT}}  {printable(describe(effect))}")

    def _is_wanted(self, effect: Effect) -> bool:
        return self._member is None or (
            isinstance(effect, MemberEvent) and effect.member.name == self._member
        )

    def _when(self, now: float | None) -> str:
        since = f"+{(now or 0.0) - (self._began or 0.0):.6f}"
        if self._dumped is None or now is None:
            return f"? {since}"
        try:
            return f"{self._dumped + timedelta(seconds=now - self._dumped_now):%H:%M:%S.%f} {since}"
        except (ValueError, OverflowError):
            return f"? {since}"


def _words(step: RecordedCall) -> str:
    if step.verb == VERBS[0]:
        parts = cast(Sequence[bytes], step.arguments["parts"])
        source = cast(dict[str, object], step.arguments["source"])
        kinds = ", ".join(map(_kind, parts))
        words = f"receives {len(parts)} messages from {source['host']}:{source['port']}: {kinds}"
    else:
        told = [f"{name}={_shown(name, value)}" for name, value in step.arguments.items() if name != "now"]
        words = " ".join([step.verb, *told])
    return f"{words} -- {step.error}" if step.error else words


def _shown(name: str, value: object) -> str:
    if name == "remote":
        return f"{len(cast(dict[str, list[object]], value)['nodes'])} rows"
    return reprlib.repr(value)


def _kind(part: bytes) -> str:
    try:
        return type(decode(part)).__name__
    except RemoteProtocolError:
        return "broken"
