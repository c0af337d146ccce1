"""``gossip sim replay-recording``: replay a flight recording through this version's core and compare.

Input: a file written by ``gossip record dump`` (see `gossip.recording`). Output: the member table and
counters at the end, every step with ``--trace``, and exit code 1 with the first difference if the replay
differs.
"""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import click

from gossip.cli.commands.record import file_argument, until_option
from gossip.cli.go_flags import SerfCommand
from gossip.cli.help import documented
from gossip.cli.output import format_option, show_json
from gossip.errors import CommandFailedError
from gossip.text.escape import one_line

if TYPE_CHECKING:
    from gossip.ipc.bodies import Member
    from gossip.recording.recording import Recording
    from gossip.recording.replay import Replay

SHOWN_DIFFERENCES = 5
"""The first difference matters most; the others usually follow from it."""


@documented(
    "gossip sim replay-recording web-1.rec --trace",
    exit_codes={1: "The replay differs from the recording, or cannot be run."},
)
@click.command(cls=SerfCommand)
@file_argument
@until_option
@click.option("--trace", is_flag=True, help="Print every input and its effects.")
@format_option
def replay_recording(*, file: Path, until: float | None, trace: bool, output_format: str) -> None:
    """Replay the recording FILE, and check that it ends in the recorded state.

    Prints the members and the counters at the end. An exact replay may need the version of gossip that wrote
    the file. 'gossip record show' reads recordings from all earlier versions.
    """
    from gossip.cli.record_format import StepPrinter, open_recording, rows_of
    from gossip.recording.framing import RecordingError, as_recording_error
    from gossip.recording.replay import Replay

    recording = open_recording(file)
    try:
        replay = Replay(recording)
        printer = StepPrinter(recording)
        for step in replay.run(float("inf") if until is None else until):
            if trace:
                printer.show(step, to_stderr=output_format == "json")
        members = rows_of(replay.node.members())
        with as_recording_error("the state is broken"):
            counters = _counters(replay)
    except RecordingError as error:
        raise CommandFailedError(f"cannot replay {file}: {one_line(str(error))}") from None
    if output_format == "json":
        _show_as_json(recording, replay, members, counters)
    else:
        _show(recording, replay, members, counters)
    if replay.differences:
        raise CommandFailedError(
            f"replay differs from the recording, which {one_line(recording.writer)} wrote:"
            f" {replay.differences[0]}"
        )


def _show(recording: Recording, replay: Replay, members: list[Member], counters: dict[str, int]) -> None:
    from gossip.cli.commands.members import show_members
    from gossip.cli.record_format import headline

    click.echo(f"{headline(recording)}: {replay.steps} inputs in {_seconds(replay):.3f} s")
    show_members(members)
    click.echo(", ".join(f"{name} {count}" for name, count in counters.items()))
    for difference in replay.differences[:SHOWN_DIFFERENCES]:
        click.echo(difference)
    if not replay.is_complete:
        click.echo("stopped early: the end was not compared")
    elif not replay.differences:
        effects = " and every effect match" if recording.format > 1 else " matches"
        click.echo(f"the final state{effects} the recording")


def _show_as_json(
    recording: Recording, replay: Replay, members: list[Member], counters: dict[str, int]
) -> None:
    from gossip.cli.commands.members import members_json

    show_json(
        {
            "node": recording.node,
            "gossip": recording.gossip,
            "python": recording.python,
            "at": recording.at,
            "seconds": round(_seconds(replay), 6),
            "members": members_json(members),
            "counters": counters,
            "complete": replay.is_complete,
            "equal": replay.is_complete and not replay.differences,
            "differences": replay.differences[:SHOWN_DIFFERENCES],
        }
    )


def _counters(replay: Replay) -> dict[str, int]:
    swim = replay.node.swim
    return {
        "inputs": replay.steps,
        "packets": replay.counts["receive_packet"],
        "push_pulls": replay.counts["merge_remote_state"],
        "effects": replay.effects,
        "probes": swim.detector.probes,
        "failed_probes": swim.detector.failed_probes,
        "refutations": swim.view.refutations,
        "rejected": swim.rejected,
        **{name: int(figure) for name, figure in replay.node.stats().items()},
    }


def _seconds(replay: Replay) -> float:
    return 0.0 if replay.began is None else replay.now - replay.began
