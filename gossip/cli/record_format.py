"""Formats the steps of a recording or of its replay, with the same timestamps as the agent's log."""

import reprlib
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import cast

import click

from gossip.cli.simulator.report import describe
from gossip.errors import ConfigError, RemoteProtocolError
from gossip.ipc.bodies import Member
from gossip.ipc.case_bodies import Explanation
from gossip.recording.events import apply_events
from gossip.recording.framing import RecordingError, as_recording_error
from gossip.recording.inputs import EFFECTS, NEXT_DEADLINE, VERBS, RecordedCall
from gossip.recording.recording import Recording, decode_recording, read_recording
from gossip.serf.effects import Effect, MemberEvent
from gossip.serf.members import SerfMember
from gossip.text.escape import one_line, printable
from gossip.wire.codec import decode

INDENT = 30
INTERNAL_CALLS = (VERBS[EFFECTS], VERBS[NEXT_DEADLINE])
"""Calls that the driver makes after every other call. Their effects are shown under that other call."""


def open_recording(file: Path) -> Recording:
    """Return the recording in `file`. Raise ConfigError if the file is not a valid recording."""
    with reading(file) as recording:
        return recording


@contextmanager
def reading(file: Path) -> Iterator[Recording]:
    """Yield the recording in `file`. Raise ConfigError if damage is found now or inside the block."""
    try:
        yield decode_recording(read_recording(file))
    except RecordingError as error:
        raise ConfigError(f"cannot read recording {file}: {one_line(str(error))}") from None


def headline(recording: Recording) -> str:
    """Return which agent wrote the recording, and when."""
    return printable(
        f"{recording.node}, {recording.writer} on Python {recording.python}, dumped {recording.at}"
    )


def rows_of(members: Iterable[SerfMember]) -> list[Member]:
    """Return `members` sorted by name, in the form that `gossip.cli.commands.members` prints."""
    from gossip.ipc.events import describe as row_of

    with as_recording_error("the member table is broken"):
        return sorted(map(row_of, members), key=lambda member: member.name)


def explanation_of(name: str, recording: Recording) -> Explanation:
    """Return the failure history of the member `name` in the recording."""
    from gossip.agent.diagnosis.explain import explain_case
    from gossip.agent.diagnosis.member_history import MemberHistory
    from gossip.system.wall_clock import WallClock

    table, history = recording.first_table(), MemberHistory()
    for step in recording.steps():
        apply_events(table, step.effects)
        history.observe(step.effects, step.now or 0.0)
    dumped = dumped_at(recording)
    case = history.case(name)
    with as_recording_error("the member history is broken"):
        clock = WallClock(recording.now, dumped.timestamp() if dumped else 0.0)
        result = explain_case(name, table.get(name), case, clock)
    is_suspect = case is not None and case.entries[-1].kind in ("suspected", "confirmed")
    return result._replace(observer=recording.node, is_suspect=is_suspect)


def dumped_at(recording: Recording) -> datetime | None:
    """Return when the recording was dumped, or None if its timestamp is invalid."""
    try:
        return datetime.fromisoformat(recording.at).astimezone(UTC)
    except (ValueError, OverflowError):
        return None


class StepPrinter:
    """Prints each recorded call with its time, followed by its effects."""

    def __init__(self, recording: Recording, member: str | None = None) -> None:
        """If `member` is given, print only that member's events and the calls that caused them."""
        self._dumped = dumped_at(recording)
        self._dumped_now = recording.now
        self._member = member
        self._began: float | None = None
        self._call = ""  # the latest call, until it is printed

    def show(self, step: RecordedCall, *, to_stderr: bool = False) -> None:
        """Print a step, or hold it back until it has a relevant effect.

        Raises:
            RecordingError: the step is invalid.
        """
        self._began = step.now if self._began is None else self._began
        with as_recording_error(f"input {step.number} is broken"):
            if step.verb not in INTERNAL_CALLS:
                self._call = (
                    f"{self._when(step.now):<{INDENT}} {step.number:>6} {printable(_describe_call(step))}"
                )
            effects = [effect for effect in step.effects if self._is_wanted(effect)]
            if self._call and (effects or self._member is None):
                click.echo(self._call, err=to_stderr)
                self._call = ""
            for effect in effects:
                click.echo(f"{'':>{INDENT}}  {printable(describe(effect))}", err=to_stderr)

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


def _describe_call(step: RecordedCall) -> str:
    if step.verb == VERBS[0]:
        parts = cast(Sequence[bytes], step.arguments["parts"])
        source = cast(dict[str, object], step.arguments["source"])
        kinds = ", ".join(map(_kind, parts))
        text = f"receives {len(parts)} messages from {source['host']}:{source['port']}: {kinds}"
    else:
        result = [
            f"{name}={_format_argument(name, value)}"
            for name, value in step.arguments.items()
            if name != "now"
        ]
        text = " ".join([step.verb, *result])
    return f"{text} -- {step.error}" if step.error else text


def _format_argument(name: str, value: object) -> str:
    if name == "remote":
        return f"{len(cast(dict[str, list[object]], value)['nodes'])} rows"
    return reprlib.repr(value)


def _kind(part: bytes) -> str:
    try:
        return type(decode(part)).__name__
    except RemoteProtocolError:
        return "broken"
