"""Serf's configuration files work unchanged, as one file, several files or a directory."""

import pytest

from gossip.agent.config.cross_checks import config_warnings
from gossip.agent.config.settings import AgentConfig
from gossip.agent.config.sources import MAX_FILES, load_config
from gossip.errors import ConfigError
from gossip.settings.setting import settings_of
from gossip.settings.unsupported import ABSENT_FLAGS, ABSENT_KEYS
from tests.unit.settings.serf_json_harness import SERF_FLAGS, error_of, load, write

SERF_KEYS = [
    "node_name",
    "role",
    "disable_coordinates",
    "tags",
    "tags_file",
    "bind",
    "advertise",
    "encrypt_key",
    "keyring_file",
    "log_level",
    "rpc_addr",
    "rpc_auth",
    "protocol",
    "replay_on_join",
    "query_response_size_limit",
    "query_size_limit",
    "user_event_size_limit",
    "start_join",
    "event_handlers",
    "profile",
    "snapshot_path",
    "leave_on_terminate",
    "skip_leave_on_interrupt",
    "discover",
    "interface",
    "reconnect_interval",
    "reconnect_timeout",
    "tombstone_timeout",
    "disable_name_resolution",
    "enable_syslog",
    "syslog_facility",
    "retry_join",
    "retry_max_attempts",
    "retry_interval",
    "rejoin_after_leave",
    "enable_compression",
    "statsite_addr",
    "statsd_addr",
    "broadcast_timeout",
    "mdns",
    "validate_node_names",
    "msgpackusenewtimeformat",
]
"""docs/protocol 8.2, with the keys of Serf 0.10."""


def test_serf_file_with_many_keys_is_accepted_unchanged(tmp_path):
    config = load(
        tmp_path,
        {
            "Node_Name": "ignored, the flag wins",
            "role": "web",
            "tags": {"role": "overridden", "dc": "eu"},
            "bind": "127.0.0.1:7001",
            "rpc_addr": "127.0.0.1:7374",
            "rpc_auth": "secret",
            "encrypt_key": "T9jncgl9mbLus+baTTa7q7nPSUrXwbDi2dhbtqir37s=",
            "log_level": "warn",
            "protocol": 4,
            "replay_on_join": True,
            "query_response_size_limit": 2048,
            "query_size_limit": 4096,
            "user_event_size_limit": 1000,
            "start_join": ["10.0.0.1"],
            "event_handlers": ["member-join=a.sh", "b.sh"],
            "profile": "wan",
            "leave_on_terminate": False,
            "skip_leave_on_interrupt": True,
            "reconnect_interval": "1m30s",
            "reconnect_timeout": "48h",
            "tombstone_timeout": "1h",
            "disable_name_resolution": True,
            "disable_coordinates": True,
            "enable_syslog": False,
            "syslog_facility": "LOCAL0",
            "statsd_addr": "",
            "retry_join": ["10.0.0.2", "10.0.0.3"],
            "retry_max_attempts": 3,
            "retry_interval": "45s",
            "enable_compression": True,
            "broadcast_timeout": "10s",
            "interface": "lo",
            "advertise": None,
        },
    )
    assert (config.node_name, config.tags) == ("a", {"role": "web", "dc": "eu"})
    assert (config.bind, config.rpc_addr, config.rpc_auth) == ("127.0.0.1:7001", "127.0.0.1:7374", "secret")
    assert (config.log_level, config.protocol, config.replay_on_join) == ("WARN", 4, True)
    assert (config.query_response_size_limit, config.query_size_limit) == (2048, 4096)
    assert config.user_event_size_limit == 1000
    assert (config.start_join, config.retry_join) == (("10.0.0.1",), ("10.0.0.2", "10.0.0.3"))
    assert config.event_handlers == ("member-join=a.sh", "b.sh")
    assert (config.leave_on_terminate, config.skip_leave_on_interrupt) == (True, True)
    assert (config.reconnect_interval, config.reconnect_timeout) == (90, 48 * 3600)
    assert (config.tombstone_timeout, config.retry_interval, config.broadcast_timeout) == (3600, 45, 10)
    assert (config.retry_max_attempts, config.disable_name_resolution) == (3, True)
    assert config.disable_coordinates
    assert (config.disable_compression, config.interface, config.advertise) == (False, "lo", "")


@pytest.mark.parametrize("key", SERF_KEYS)
def test_every_serf_key_is_supported_or_has_an_alternative(tmp_path, key):
    if key in {item.serf_key.partition(".")[0] for item in settings_of(AgentConfig).values()}:
        return
    assert load(tmp_path, {key: ""})
    if key != "syslog_facility":  # it means nothing while syslog is off
        text = error_of(tmp_path, {key: "x"})
        assert text == f"{tmp_path}/0.json: {key} is left out on purpose: {ABSENT_KEYS.get(key)}"


@pytest.mark.parametrize("flag", SERF_FLAGS)
def test_every_serf_agent_flag_is_supported_or_has_an_alternative(flag):
    import click

    from gossip.cli.commands.agent import agent

    ours = {
        opt
        for param in agent.get_params(click.Context(agent, help_option_names=["-h", "--help"]))
        for opt in param.opts
    }
    assert (f"--{flag}" in ours) != bool(ABSENT_FLAGS.get(f"--{flag}"))


def test_keys_of_serf_0_10_are_accepted(tmp_path):
    pytest.importorskip("zeroconf")
    mdns = {"interface": "lo", "Disable_IPv4": True, "disable_ipv6": False}
    config = load(tmp_path, {"discover": "web", "mdns": mdns, "MsgpackUseNewTimeFormat": True})
    assert (config.mdns_interface, config.mdns_disable_ipv4, config.mdns_disable_ipv6) == ("lo", True, False)
    assert config_warnings({}, config, {}) == [
        "msgpack_use_new_time_format has no effect: no gossip message contains a timestamp"
    ]
    assert error_of(tmp_path, {"mdns": {"iface": "lo"}}).startswith(
        f"{tmp_path}/0.json: unknown key 'mdns.iface'"
    )
    assert (
        error_of(tmp_path, {"mdns": "lo"})
        == f"{tmp_path}/0.json: mdns: expected an object in braces, got 'lo'"
    )


def test_unusable_mdns_settings_are_rejected_as_in_serf(tmp_path):
    pytest.importorskip("zeroconf")
    assert error_of(tmp_path, {"mdns": {"interface": "lo"}}).startswith(
        "mdns_interface is given without discover"
    )
    off = {"disable_ipv4": True, "disable_ipv6": True}
    assert "discover needs one of them" in error_of(tmp_path, {"discover": "web", "mdns": off})


def test_names_are_validated_if_asked_for(tmp_path):
    assert (
        load(tmp_path, {"validate_node_names": True}, node_name="web-1.example").node_name == "web-1.example"
    )
    assert load(tmp_path, {"validate_node_names": False}, node_name="web 1").node_name == "web 1"
    message = (
        "node_name 'web_1' has characters other than letters, digits, dots and dashes: validate_node_names"
    )
    assert error_of(tmp_path, {"validate_node_names": True}, node_name="web_1").startswith(message)


def test_later_files_extend_lists_and_tables_and_override_other_values(tmp_path):
    first = {"tags": {"a": "1", "b": "1"}, "retry_join": ["x"], "profile": "wan", "log_level": "warn"}
    second = {"tags": {"b": "2"}, "retry_join": ["y"], "profile": "local"}
    config = load(tmp_path, first, second)
    assert config.tags == {"a": "1", "b": "2"}
    assert config.retry_join == ("x", "y")
    assert (config.profile, config.log_level) == ("local", "WARN")


def test_empty_zero_and_false_values_do_not_override(tmp_path):
    first = {"replay_on_join": True, "retry_max_attempts": 3, "profile": "wan", "retry_interval": "40s"}
    second = {"replay_on_join": False, "retry_max_attempts": 0, "profile": "", "retry_interval": "0s"}
    config = load(tmp_path, first, second)
    assert (config.replay_on_join, config.retry_max_attempts, config.profile) == (True, 3, "wan")
    assert config.retry_interval == 40


def test_compression_may_be_switched_off_in_a_file_and_on_again_by_a_flag(tmp_path):
    assert load(tmp_path, {"enable_compression": False}).disable_compression
    assert not load(tmp_path, {"enable_compression": False}, disable_compression=False).disable_compression


def test_role_setting_overrides_the_role_tag_from_any_source(tmp_path):
    assert load(tmp_path, {"role": "a"}, {"tags": {"role": "b"}}).tags == {"role": "a"}
    assert load(tmp_path, {"role": "a"}, tags=["role=c"]).tags == {"role": "a"}
    assert load(tmp_path, {"role": "a"}, role="d").tags == {"role": "d"}


def test_serf_and_our_own_files_may_be_mixed(tmp_path):
    serf = write(tmp_path / "serf.conf", '\n {"replay_on_join": true, "tags": {"a": "1"}}')
    ours = write(tmp_path / "ours.toml", 'replay_on_join = false\ntags = { b = "2" }')
    config = load_config({"node_name": "a"}, [serf, ours], {})
    assert (config.replay_on_join, config.tags) == (False, {"a": "1", "b": "2"})


def test_directory_yields_only_settings_files_sorted_by_name(tmp_path):
    write(tmp_path / "b.json", {"tags": {"x": "b", "y": "b"}})
    write(tmp_path / "a.json", {"tags": {"x": "a", "z": "a"}})
    write(tmp_path / "c.toml", 'tags = { y = "c" }')
    write(tmp_path / "notes.txt", "nonsense")
    write(tmp_path / "json", "nonsense")
    (tmp_path / "sub.json").mkdir()
    assert load_config({"node_name": "a"}, [tmp_path], {}).tags == {"x": "b", "y": "c", "z": "a"}


def test_number_of_files_in_a_directory_is_limited(tmp_path):
    for number in range(MAX_FILES):
        (tmp_path / f"{number}.json").write_text("{}")
    load_config({"node_name": "a"}, [tmp_path], {})
    (tmp_path / "more.json").write_text("{}")
    with pytest.raises(ConfigError, match=f"{MAX_FILES + 1} files, at most {MAX_FILES} are read"):
        load_config({"node_name": "a"}, [tmp_path], {})


@pytest.mark.parametrize(
    ("content", "problem"),
    [
        (
            {"bogus": 1},
            "unknown key 'bogus': Serf has no such key (put settings that Serf lacks into a TOML file)",
        ),
        (
            {"record": True},
            "unknown key 'record': Serf has no such key (put settings that Serf lacks into a TOML file)",
        ),
        (
            {"Enable_Syslog": True},
            f"Enable_Syslog is left out on purpose: {ABSENT_KEYS.get('enable_syslog')}",
        ),
        ({"node_name": 3}, "node_name: expected a string, got 3"),
        ({"Bind": ["x"]}, "Bind: expected a string, got ['x']"),
        ({"retry_max_attempts": "3"}, "retry_max_attempts: expected a whole number, got '3'"),
        ({"retry_max_attempts": 3.5}, "retry_max_attempts: expected a whole number, got 3.5"),
        ({"retry_interval": "5x"}, "retry_interval: expected a duration such as 5s or 1m30s, got '5x'"),
        ({"leave_on_terminate": "x"}, "leave_on_terminate: expected true or false, got 'x'"),
        ({"user_event_size_limit": 9217}, "user_event_size_limit: expected at most 9216, got 9217"),
        ({"protocol": 2}, "protocol: expected at least 3, got 2"),
        ({"tags": {"a": 1}}, "tags: expected a table of strings, got {'a': 1}"),
        ({"start_join": 1}, "start_join: expected a list of strings, got 1"),
    ],
)
def test_error_names_the_key_or_value_as_spelled_in_the_file(tmp_path, content, problem):
    assert error_of(tmp_path, content) == f"{tmp_path}/0.json: {problem}"


@pytest.mark.parametrize(
    ("text", "problem"),
    [
        ("", "is not valid JSON: it is empty"),
        ("# a comment", "is not valid JSON: expecting value (line 1, column 1): found '#'"),
        ('{"a":', "is not valid JSON: expecting value (line 1, column 6)"),
        ("{} x", "is not valid JSON: extra data (line 1, column 4)"),
        ("[]", "is not a configuration: expected an object in braces"),
        ('{"a":' + "[" * 100_000, "is not valid JSON: nested too deeply"),
        ('{"a":' + "9" * 5000 + "}", "is not valid JSON: a number has too many digits"),
    ],
)
def test_file_without_a_json_object_is_rejected_in_one_line(tmp_path, text, problem):
    assert error_of(tmp_path, text) == f"{tmp_path}/0.json {problem}"
