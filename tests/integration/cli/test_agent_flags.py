"""The fast parser for the agent's flags gives the same result as click."""

import subprocess
import sys

import click
import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.agent.config.settings import AgentConfig
from gossip.cli.commands.agent import agent
from gossip.cli.fast_parser import Given, read_flags
from gossip.settings.setting import settings_of

FLAGS = sorted(
    {
        flag
        for item in settings_of(AgentConfig).values()
        for flag in (item.setting.flag, item.off_flag)
        if flag
    }
    | {"--config-file", "--config-dir", "--print-config", "--help", "-h", "--bogus", "--", "-"}
)
VALUES = st.sampled_from(["", "a", "k=v", "true", "false", "-node", "--record", "=", "5s"])


@st.composite
def written(draw):
    """Return a flag in one of its spellings, with or without a value."""
    flag = draw(st.sampled_from(FLAGS))
    flag = flag[1:] if draw(st.booleans()) else flag
    return [f"{flag}={draw(VALUES)}"] if draw(st.booleans()) else [flag, *draw(st.lists(VALUES, max_size=1))]


def by_click(words):
    """Return the result of parsing with click, or None if click rejects the arguments."""
    try:
        found = dict(agent.make_context("agent", list(words)).params)
    except (click.UsageError, click.exceptions.Exit):
        return None
    files = found.pop("config_files")
    assert not found.pop("print_config")
    return Given({name: value for name, value in found.items() if value not in (None, ())}, files)


@given(st.lists(written(), max_size=5).map(lambda parts: [word for part in parts for word in part]))
def test_fast_parser_agrees_with_click(words):
    found = read_flags(words)
    assert found is None or found == by_click(words)


@pytest.mark.parametrize(
    ("words", "flags"),
    [
        ([], {}),
        (["-node=web-1", "--bind", "127.0.0.1:7946"], {"node_name": "web-1", "bind": "127.0.0.1:7946"}),
        (["-tag", "a=1", "--tag=b=2"], {"tags": ("a=1", "b=2")}),
        (["--replay", "--no-record"], {"replay_on_join": True, "record": False}),
    ],
)
def test_fast_parser_reads_ordinary_command_lines(words, flags):
    assert read_flags(words) == Given(flags, ())


@pytest.mark.parametrize("words", [["--help"], ["--node"], ["web-1"], ["--replay=maybe"], ["--"]])
def test_fast_parser_leaves_help_and_errors_to_click(words):
    assert read_flags(words) is None


def test_an_agent_runs_without_click():
    """The agent starts, fails to bind its address, and exits without having imported click."""
    probe = (
        "import sys; from gossip.cli.main import main\n"
        "code = main(); print(code, 'click' in sys.modules, 'trio' in sys.modules)"
    )
    words = ["agent", "-bind=192.0.2.1:7946", "-rpc-addr=127.0.0.1:0"]  # a documentation address: never ours
    done = subprocess.run(
        [sys.executable, "-c", probe, *words], capture_output=True, text=True, timeout=30, check=False
    )
    assert done.stdout.split() == ["1", "False", "True"], done.stderr
