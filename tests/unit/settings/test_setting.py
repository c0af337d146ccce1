"""Settings as they are declared: one table for flags, files, variables and documentation."""

import re

import click
import pytest

from gossip.agent.config.settings import AgentConfig
from gossip.cli.settings_flags import setting_flags
from gossip.settings.setting import Serf, live_settings, settings_of
from lb.cli.program import cli
from lb.settings.config import LbConfig

BOTH = [*settings_of(AgentConfig).values(), *settings_of(LbConfig).values()]


@pytest.mark.parametrize("item", BOTH, ids=lambda item: item.name)
def test_every_setting_has_one_line_of_help(item):
    assert re.fullmatch(r"[A-Z][^\n]{3,118}\.", item.setting.help)
    assert bool(item.setting.metavar) == bool(item.setting.flag and not item.is_switch)


@pytest.mark.parametrize("kind", [AgentConfig, LbConfig])
def test_no_two_settings_share_a_flag(kind):
    flags = [flag for option in setting_flags(kind) for flag in (*option.opts, *option.secondary_opts)]
    assert len(flags) == len(set(flags))


def test_every_serf_flag_has_a_flag_here():
    assert all(item.setting.flag for item in BOTH if item.setting.serf is Serf.FLAG)


def test_lb_accepts_every_agent_flag():
    run = cli.commands["run"]
    ours = {
        flag
        for param in run.get_params(click.Context(run, help_option_names=["-h", "--help"]))
        for flag in param.opts
    }
    agents = {flag for option in setting_flags(AgentConfig) for flag in option.opts}
    assert agents - ours == set()


def test_a_switch_may_be_turned_off_by_a_flag():
    options = {option.name: option for option in setting_flags(AgentConfig)}
    assert options["record"].secondary_opts == ["--no-record"]
    assert options["disable_compression"].secondary_opts == ["--enable-compression"]


def test_reload_applies_the_live_settings():
    assert live_settings(AgentConfig) == ("tags", "services", "event_handlers", "log_level")
    assert "template" in live_settings(LbConfig)
    assert "config_path" not in live_settings(LbConfig)
