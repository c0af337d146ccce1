"""``gossip record``: save an agent's recording, and read recordings from any earlier version."""

from pathlib import Path

import click

from gossip.cli.finite_range import FiniteRange
from gossip.cli.go_flags import SerfCommand, SerfGroup
from gossip.cli.help import documented
from gossip.cli.output import format_option, show_json
from gossip.cli.output_file import OutputFile
from gossip.errors import CommandFailedError, ConfigError, os_reason
from gossip.text.escape import one_line, printable

DUMP_PATH = "/v1/record/dump"


SUMMARIES = {
    "dump": "Save the agent's recording to a file",
    "show": "List the inputs and member events in a recording",
    "members": "List the members in a recording",
    "explain": "Show why a member failed in a recording",
}


@documented(
    "gossip record dump --control /run/gossip/control web-1.rec",
    "gossip record show web-1.rec",
    commands={"": SUMMARIES},
)
@click.group(cls=SerfGroup, no_args_is_help=False)
def record() -> None:
    """Save and read the recordings of an agent that runs with --record.

    Recordings from earlier versions can be read too.
    """


@documented("gossip record dump --control /run/gossip/control web-1.rec")
@record.command(cls=SerfCommand)
@click.argument("file", type=OutputFile(), required=False)
@click.option(
    "--control",
    metavar="PATH",
    envvar="GOSSIP_CONTROL",
    show_envvar=True,
    help="The agent's control socket, as given to the agent with --control.",
)
def dump(*, file: Path | None, control: str | None) -> None:
    """Save the agent's recording to FILE.

    Read the file with the other 'gossip record' commands or with 'gossip sim replay-recording'. The default
    file name consists of the agent's name and the time. An existing file is overwritten.
    """
    from gossip.cli.control_client import request_control
    from gossip.recording.framing import RecordingError
    from gossip.recording.recording import (
        MAX_RECORDING_BYTES,
        decode_recording,
        recording_name,
        write_recording,
    )

    if not control:
        raise ConfigError("the agent's control socket is not set: pass --control PATH or set GOSSIP_CONTROL")
    data = request_control(control, "POST", DUMP_PATH, max_bytes=MAX_RECORDING_BYTES)
    try:
        recording = decode_recording(data)
    except RecordingError as error:
        reason = one_line(str(error))
        raise CommandFailedError(f"the agent at {control} did not send a valid recording: {reason}") from None
    path = file or Path(recording_name(recording.node, recording.at))
    try:
        write_recording(path, data)
    except OSError as error:
        raise CommandFailedError(f"cannot write {path}: {os_reason(error)}") from None
    click.echo(f"{path}: {len(data)} bytes")


file_argument = click.argument("file", type=click.Path(exists=True, dir_okay=False, path_type=Path))
until_option = click.option(
    "--until",
    type=FiniteRange(min=0),
    metavar="SECONDS",
    help="Stop this long after the first input.",
)


@documented("gossip record show web-1.rec --member web-3")
@record.command(cls=SerfCommand)
@file_argument
@until_option
@click.option("--member", metavar="NAME", help="Show only this member's events and their causes.")
def show(*, file: Path, until: float | None, member: str | None) -> None:
    """List the inputs in the recording FILE, and the member events that they caused."""
    from gossip.cli.record_format import StepPrinter, headline, reading

    with reading(file) as recording:
        click.echo(headline(recording))
        printer = StepPrinter(recording, member)
        for step in recording.steps(until):
            printer.show(step)


@documented("gossip record members web-1.rec --until 30")
@record.command(cls=SerfCommand)
@file_argument
@click.option("--start", is_flag=True, help="Show the members at the start of the recording.")
@until_option
@format_option
def members(*, file: Path, start: bool, until: float | None, output_format: str) -> None:
    """List the members at the end of the recording FILE."""
    from gossip.cli.commands.members import members_json, show_members
    from gossip.cli.record_format import reading, rows_of
    from gossip.recording.events import apply_events

    with reading(file) as recording:
        table = recording.first_table()
        for step in () if start else recording.steps(until):
            apply_events(table, step.effects)
        rows = rows_of(table.values())
    if output_format == "json":
        show_json({"members": members_json(rows)})
    else:
        show_members(rows)


@documented(
    "gossip record explain web-1.rec web-3", exit_codes={1: "The recording has no member with this name."}
)
@record.command(cls=SerfCommand)
@file_argument
@click.argument("name")
@format_option
def explain(*, file: Path, name: str, output_format: str) -> None:
    """Show why the member NAME was suspected, failed or recovered in the recording FILE."""
    from gossip.cli.explain_format import as_json, format_explanation
    from gossip.cli.record_format import explanation_of, reading

    with reading(file) as recording:
        case = explanation_of(name, recording)
    if not case.is_known and not case.entries:
        raise CommandFailedError(f"{file} has no member {one_line(name)} (see 'gossip record members')")
    if output_format == "json":
        show_json(as_json(case))
    else:
        for line in format_explanation(case):
            click.echo(printable(line))
