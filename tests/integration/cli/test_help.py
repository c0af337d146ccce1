"""The help of every command has a whole summary, valid examples and exit codes, and fits 80 columns."""

import re
import shlex

import click
import pytest

from gossip.agent.config.settings import AgentConfig
from gossip.cli.commands import cli as gossip
from gossip.cli.settings_flags import OBSOLETE_SETTINGS
from gossip.settings.setting import settings_of
from lb.cli.program import cli as gossip_lb
from lb.settings.config import LbConfig
from tests.compat.surface import every_command
from tests.integration.cli.programs import PROGRAMS

COMMANDS = {
    path: command
    for path, command in (*every_command("gossip", gossip), *every_command("gossip-lb", gossip_lb))
    if not command.hidden
}


@pytest.fixture
def help_of(capsys, monkeypatch):
    monkeypatch.setenv("COLUMNS", "80")

    def read(path: str, flag: str = "--help") -> str:
        program, *words = path.split()
        assert PROGRAMS[program].run([*words, flag]) == 0
        return capsys.readouterr().out

    return read


@pytest.mark.parametrize("path", [path for path in COMMANDS if " " in path])
def test_every_command_has_a_whole_summary_on_one_line(path, help_of):
    parent, _, name = path.rpartition(" ")
    summary = COMMANDS[path].short_help
    assert summary
    assert not summary.endswith(".")
    assert re.search(rf"^ +{name} +{re.escape(summary)}$", help_of(parent), re.MULTILINE)


@pytest.mark.parametrize("path", COMMANDS)
def test_every_command_has_an_example_and_exit_codes_within_80_columns(path, help_of):
    text = help_of(path)
    examples, _, exit_codes = text.partition("\nExamples:\n")[2].partition("\nExit codes:\n")
    assert f"{path} " in examples.replace("\n", " ")
    assert {"0", "1", "2"} <= set(re.findall(r"^  (\d+) ", exit_codes, re.MULTILINE))
    assert [line for line in text.splitlines() if len(line) > 80] == []


@pytest.mark.parametrize("path", COMMANDS)
def test_examples_use_only_flags_that_exist(path):
    for line in COMMANDS[path].examples:
        words = shlex.split(line.replace("{program}", path.split()[0]), comments=True)
        words = words[: words.index("--")] if "--" in words else words
        if named := [each for each in COMMANDS if each.split() == words[: len(each.split())]]:
            command = COMMANDS[max(named, key=len)]
            params = command.get_params(click.Context(command))
            known = {flag for param in params for flag in (*param.opts, *param.secondary_opts)}
            assert {word for word in words if word.startswith("--")} <= known, line


@pytest.mark.parametrize(
    ("path", "kind", "prefix"),
    [("gossip agent", AgentConfig, "GOSSIP_"), ("gossip-lb run", LbConfig, "GOSSIP_LB_")],
)
def test_help_names_the_variable_of_every_setting_that_has_an_effect(path, kind, prefix, help_of):
    shown = set(re.findall(r"GOSSIP_[A-Z0-9_]+", help_of(path, "--help-all")))
    for name, item in settings_of(kind).items():
        for variable in item.variables(prefix):
            assert (variable in shown) == (name not in OBSOLETE_SETTINGS), variable


@pytest.mark.parametrize("path", ["gossip agent", "gossip-lb run", "gossip-lb check"])
def test_short_help_has_the_common_flags_and_help_all_has_every_flag(path, help_of):
    command = COMMANDS[path]
    options = [param for param in command.get_params(click.Context(command)) if not param.hidden]
    short, complete = help_of(path), help_of(path, "--help-all")
    for text, expected in (
        (short, {*command.common_options, "help_all"}),
        (complete, {option.name for option in options}),
    ):
        listed = re.findall(r"^  (?:-h, )?(--[a-z0-9-]+)", text, re.MULTILINE)
        assert {option.name for option in options if set(option.opts) & set(listed)} == expected
        assert "docs/" not in text
        assert [line for line in text.splitlines() if len(line) > 80] == []
    assert len(command.common_options) <= 14
    assert not re.search(r"role|port.tag", short)


def test_completion_has_the_flags_that_the_short_help_leaves_out(capsys, monkeypatch):
    monkeypatch.setenv("_GOSSIP_COMPLETE", "bash_complete")
    monkeypatch.setenv("COMP_WORDS", "gossip agent --tomb")
    monkeypatch.setenv("COMP_CWORD", "2")
    with pytest.raises(SystemExit):
        PROGRAMS["gossip"].run([])
    assert capsys.readouterr().out == "plain,--tombstone-timeout\n"


@pytest.mark.parametrize("command", ["unmark", "stop-haproxy"])
def test_irrelevant_flags_are_hidden_but_accepted(command, help_of, tmp_path):
    text = help_of(f"gossip-lb {command}")
    assert "--config-path" in text
    assert "--listen" not in text
    words = [command, f"--config-path={tmp_path}/haproxy.cfg", "--listen=127.0.0.1:80", "--mode=reload"]
    assert PROGRAMS["gossip-lb"].run(words) == 1  # nothing to do; a rejected flag would give 2


def test_arguments_are_not_listed_as_options(help_of):
    assert "\nOptions:\n  --format " in help_of("gossip-lb drain")


def test_balancer_has_version_and_completion(capsys, monkeypatch):
    run = PROGRAMS["gossip-lb"].run
    assert run(["version"]) == run(["--version"]) == 0
    first, second = capsys.readouterr().out.splitlines()
    assert first == second
    assert run(["completion", "zsh"]) == 0
    assert "_GOSSIP_LB_COMPLETE=zsh_complete gossip-lb" in capsys.readouterr().out
    monkeypatch.setenv("_GOSSIP_LB_COMPLETE", "bash_complete")
    monkeypatch.setenv("COMP_WORDS", "gossip-lb fre")
    monkeypatch.setenv("COMP_CWORD", "1")
    with pytest.raises(SystemExit):
        run([])
    assert capsys.readouterr().out == "plain,freeze\n"
