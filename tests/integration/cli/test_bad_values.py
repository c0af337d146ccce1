"""Bad values for what all commands of both programs take: one clear line on standard error, exit code 2.

Settings of the agent and the load balancer are tested in tests/unit/settings/test_bad_input.py.
"""

import os
from itertools import cycle

import click
import pytest

from gossip.cli.commands import cli as gossip_cli
from gossip.cli.program import MAX_ERROR_LENGTH
from lb.cli.program import cli as lb_cli
from tests.integration.cli.programs import PROGRAMS

DIGITS = "9" * 5000
"""More than `int` takes."""
NO_NUMBERS = ("", "x", "nan", "inf", "-1", "1e400", DIGITS, "\udcff")
NO_DURATIONS = ("5x", "nan", "-1", "1e400", DIGITS + "x", "\udcff")
ARGUMENTS = {
    "cancel": ["n"],
    "explain": ["n"],
    "event": ["n", "payload"],
    "query": ["n", "payload"],
    "rtt": ["n"],
    "force-leave": ["n"],
    "join": ["n"],
    "tags": ["--set=a=b"],
    "keys": ["--list"],
    "sim replay": ["0"],
}
"""What a command needs to look at its flags."""
COMMAND = {"deploy": ["true"]}
"""The same for one whose flags come first: what follows is another program's."""


def commands(command, context, path=()):
    """Yield every command with its path and its context."""
    yield path, context, command
    if isinstance(command, click.Group):
        for word in command.list_commands(context):
            below = command.get_command(context, word)
            yield from commands(below, click.Context(below, info_name=word, parent=context), (*path, word))


COMMANDS = [
    (name, *found)
    for name, cli in (("gossip", gossip_cli), ("gossip-lb", lb_cli))
    for found in commands(cli, click.Context(cli, **cli.context_settings))
]


def is_number(param):
    return isinstance(param.type, click.IntRange | click.FloatRange)


def is_address_of_agent(param):
    """Return whether this is a client command's flag, rather than a setting of the agent."""
    return param.name == "rpc_addr" and bool(param.envvar)


def flags(wanted):
    """Return every flag that matches `wanted`, preceded by its command and required arguments."""
    return [
        (name, [*path, *ARGUMENTS.get(" ".join(path), [])], param.opts[-1])
        for name, path, context, command in COMMANDS
        for param in command.get_params(context)
        if isinstance(param, click.Option) and wanted(param)
    ]


def paired(cases, values):
    """Give each case one of `values`, so that every case and every value occurs, but not every pair."""
    assert len(cases) >= len(values)
    return [(*case, value) for case, value in zip(cases, cycle(values))]


@pytest.fixture
def refused(capsys):
    """Run a command line that must be rejected, and return its one-line error."""

    def refuse(name, words):
        code = PROGRAMS[name].run([*words, *COMMAND.get("".join(words[:1]), [])])
        out, err = capsys.readouterr()
        assert (code, out) == (2, "")
        assert err.startswith(name)
        assert err.endswith("\n")
        assert err[:-1].isprintable()
        return err[:-1]

    return refuse


@pytest.mark.parametrize(
    ("name", "path", "flag"),
    paired([command[:2] for command in COMMANDS], ["--bogus", "-bogus=x", "--\udcff", "--" + "b" * 5000]),
)
def test_unknown_flag_is_rejected(name, path, flag, refused):
    line = refused(name, [*path, *ARGUMENTS.get(" ".join(path), []), flag])
    assert line.startswith(f"{' '.join((name, *path))}: unknown flag --")


@pytest.mark.parametrize("name", PROGRAMS)
@pytest.mark.parametrize("word", ["", "bogus", "\x1b[2J\n", "\udcff", "b" * 100_000])
def test_unknown_command_is_rejected(name, word, refused):
    line = refused(name, [word])
    assert "no such command" in line
    assert len(line) <= MAX_ERROR_LENGTH + 1


@pytest.mark.parametrize("value", NO_NUMBERS)
@pytest.mark.parametrize(("name", "words", "flag"), flags(is_number))
def test_invalid_number_is_rejected(name, words, flag, value, refused):
    assert flag in refused(name, [*words, f"{flag}={value}"])


@pytest.mark.parametrize(("name", "words", "flag"), flags(lambda param: isinstance(param.type, click.Choice)))
def test_invalid_choice_is_rejected(name, words, flag, refused):
    assert "is not one of" in refused(name, [*words, f"{flag}=x"])


@pytest.mark.parametrize(
    ("name", "words", "flag", "value"), paired(flags(lambda param: param.is_flag), ["maybe", "", "\udcff"])
)
def test_invalid_switch_value_is_rejected(name, words, flag, value, refused):
    assert "is neither true nor false" in refused(name, [*words, f"{flag}={value}"])


@pytest.mark.parametrize(
    ("name", "words", "flag", "value"),
    paired(flags(is_address_of_agent), ["", "x:y", "h:" + DIGITS, "\udcff:1", "unix:", "[::1"]),
)
def test_invalid_agent_address_is_rejected(name, words, flag, value, refused):
    assert "is not HOST:PORT" in refused(name, [*words, f"{flag}={value}"])


@pytest.mark.parametrize("value", NO_DURATIONS)
def test_invalid_query_timeout_is_rejected(value, refused):
    line = refused("gossip", ["query", "n", f"--timeout={value}"])
    assert line.startswith("gossip query: --timeout: ")


@pytest.mark.parametrize("name", PROGRAMS)
@pytest.mark.parametrize(
    ("words", "complaint"),
    [
        (["swarm", "--seeds=x"], "are not A..B"),
        (["swarm", "--seeds=3..1"], "are not A..B"),
        (["swarm", f"--seeds=0..{DIGITS}"], "are not A..B"),
        (["swarm", "--seeds=0..٣"], "are not A..B"),
        (["swarm", "--seeds=0..1000000"], "are more than 1000000"),
        (["swarm", "--jobs=100000"], "is not in the range"),
        (["swarm", "--most-nodes=4097"], "at most 4096 are simulated"),
        (["replay", "0", "--most-nodes=4097"], "at most 4096 are simulated"),
        (["replay", DIGITS], "is not a valid integer"),
        (["replay", "0", "--about=n999"], "there is no node 'n999'"),
    ],
)
def test_invalid_simulation_argument_is_rejected(name, words, complaint, refused):
    assert complaint in refused(name, ["sim", *words])


FILES = {
    "a directory": "is a directory",
    "missing": "does not exist",
    "a pipe": "not a regular file",
    "junk": "not",
    "x" * 5000: "does not exist",
}


@pytest.fixture
def files(tmp_path):
    (tmp_path / "a directory").mkdir()
    os.mkfifo(tmp_path / "a pipe")
    (tmp_path / "junk").write_bytes(bytes(range(256)))
    return tmp_path


@pytest.mark.parametrize("file", FILES)
@pytest.mark.parametrize(
    ("name", "words"),
    [
        ("gossip", ["sim", "run"]),
        ("gossip", ["sim", "replay-recording"]),
        ("gossip-lb", ["sim", "run"]),
    ],
)
def test_invalid_input_file_is_rejected(name, words, file, files, refused):
    assert FILES[file] in refused(name, [*words, str(files / file)])


@pytest.mark.parametrize(
    ("name", "words"),
    [
        ("gossip", ["sim", "replay", "0", "--svg={}"]),
        ("gossip-lb", ["sim", "replay", "0", "--svg={}"]),
        ("gossip", ["record", "dump", "--control=c", "{}"]),
    ],
)
@pytest.mark.parametrize(
    ("file", "complaint"),
    [
        ("a directory", "is a directory"),
        ("missing/x", "missing' does not exist"),
        ("junk/x", "junk' does not exist"),
        pytest.param(
            "x" * 300, "cannot be written: File name too long", marks=pytest.mark.needs("local_disk")
        ),
        ("", "is a directory"),
    ],
)
def test_invalid_output_file_is_rejected(name, words, file, complaint, files, refused):
    assert complaint in refused(name, [word.format(files / file) for word in words])


def test_read_only_output_directory_is_reported_before_the_command_runs(files, refused, monkeypatch):
    monkeypatch.setattr("os.access", lambda _path, _mode: False)
    assert "is not writable" in refused("gossip", ["sim", "replay", "0", f"--svg={files / 'x'}"])


@pytest.mark.parametrize(
    ("flag", "file"),
    [
        *(("--encrypt-file", file) for file in ("a\nb", "\x1b[2J", "\udcff", "x" * 5000)),
        *(("--keyring-file", file) for file in ("a\nb", "\x1b[2J", "\udcff", "x" * 5000)),
        *(("--config-file", file) for file in ("a\nb", "\x1b[2J", "\udcff", "x" * 5000)),
        ("--tags-file", "x" * 5000),  # others may come to be
    ],
)
@pytest.mark.parametrize(("name", "command"), [("gossip", "agent"), ("gossip-lb", "run")])
def test_unprintable_file_name_is_escaped_in_agent_errors(name, command, flag, file, refused):
    assert "cannot read" in refused(name, [command, f"{flag}=/none/{file}"])
