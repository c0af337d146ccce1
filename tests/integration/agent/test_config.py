"""Loading and validating the agent's settings."""

import base64
import json
import os
from pathlib import Path

import pytest

from gossip.agent.config.cross_checks import config_warnings
from gossip.agent.config.settings import AgentConfig, normal_level
from gossip.agent.config.sources import load_config, validate_config
from gossip.agent.state.key_file import read_key_file
from gossip.errors import ConfigError
from gossip.serving.endpoint import Endpoint, Seed
from gossip.settings.lenient import parse_tag
from gossip.wire.messages import MAX_NAME_BYTES

KEY = base64.b64encode(bytes(range(32))).decode()


def load(text="", tmp_path=None, env=None, **flags):
    files = []
    if tmp_path is not None:
        files = [tmp_path / "gossip.toml"]
        files[0].write_text(text)
    return load_config(flags, files, env or {})


def error_of(*args, **kwargs):
    with pytest.raises(ConfigError) as caught:
        load(*args, **kwargs)
    text = str(caught.value)
    assert "\n" not in text
    return text


def test_defaults_match_serf():
    config = load()
    assert config.node_name == os.uname().nodename
    assert config.bind_endpoint == Endpoint("0.0.0.0", 7946)
    assert config.advertise_endpoint is None
    assert config.rpc_endpoint == Endpoint("127.0.0.1", 7373)
    assert config.secret_key is None
    assert config.profile == "lan"
    assert config.retry_interval == 30
    assert config.broadcast_timeout == 5


def test_flags_override_the_environment_which_overrides_files(tmp_path):
    text = 'node_name = "file"\nprofile = "wan"\nlog_level = "warn"'
    env = {"GOSSIP_NODE_NAME": "env", "GOSSIP_PROFILE": "local"}
    config = load(text, tmp_path, env, node_name="flag", bind=None)
    assert (config.node_name, config.profile, config.log_level) == ("flag", "local", "WARN")


def test_lists_are_appended_and_tables_merged(tmp_path):
    text = 'retry_join = ["a"]\ntags = { role = "web", dc = "1" }'
    env = {"GOSSIP_RETRY_JOIN": "b, c", "GOSSIP_TAGS": "dc=2,port=80"}
    config = load(text, tmp_path, env, retry_join=("d:1",), tags=["port=81"])
    assert config.retry_join == ("a", "b", "c", "d:1")
    assert config.tags == {"role": "web", "dc": "2", "port": "81"}
    assert config.seeds(config.retry_join)[-1] == Seed("d", 1)


def test_tags_may_be_given_as_a_mapping():
    assert load(tags={"a": "b=c"}).tags == {"a": "b=c"}


def test_variables_are_converted_to_numbers_and_booleans():
    env = {
        "GOSSIP_RETRY_MAX_ATTEMPTS": "3",
        "GOSSIP_DISABLE_COMPRESSION": "true",
        "GOSSIP_RETRY_INTERVAL": "1m30s",
    }
    config = load(env=env)
    assert (config.retry_max_attempts, config.disable_compression, config.retry_interval) == (3, True, 90)


def test_a_label_comes_from_a_flag_a_file_or_the_environment(tmp_path):
    longest = "é" * 127 + "x"
    assert load(label=longest).label_bytes == longest.encode()
    assert load('label = "blue"', tmp_path).label == "blue"
    env = {"GOSSIP_LABEL": "blue", "GOSSIP_SKIP_INBOUND_LABEL_CHECK": "true"}
    assert load(env=env).label == "blue"
    assert load(env=env).skip_inbound_label_check


def test_variables_for_serfs_client_commands_do_not_configure_the_agent():
    config = load(env={"SERF_RPC_ADDR": "10.0.0.9:1", "SERF_RPC_AUTH": "secret"})
    assert (config.rpc_addr, config.rpc_auth) == ("127.0.0.1:7373", "")


@pytest.mark.parametrize(
    ("variable", "meant"),
    [
        ("GOSSIP_TAGZ", "GOSSIP_TAGS"),
        ("GOSSIP_RETRYJOIN", "GOSSIP_RETRY_JOIN"),
        ("GOSSIP_LOGLEVEL", "GOSSIP_LOG_LEVEL"),
        ("gossip_node_name", "GOSSIP_NODE_NAME"),
        ("GOSSIP_IFACES", "GOSSIP_INTERFACE"),  # resembles the flag
    ],
)
def test_misspelled_variable_is_rejected(variable, meant):
    expected = f"environment variable {variable} sets nothing (did you mean {meant}?)"
    assert error_of(env={"GOSSIP_BIND": "127.0.0.1", variable: "1"}) == expected


def test_unrelated_variable_with_our_prefix_is_a_warning():
    env = {"GOSSIP_BIN": "/opt", "GOSSIP_VERSION": "3", "GOSSIP_LB_X": "1", "GOSSIP_PORT": "80", "HOME": "/"}
    (warning,) = [text for text in config_warnings({}, load(env=env), env) if "VERSION" in text]
    assert (
        warning == "environment variable GOSSIP_VERSION sets nothing here (see --help-all for the settings)"
    )
    assert len(config_warnings({}, load(env=env), env)) == 2  # GOSSIP_PORT may be a service's


def test_load_balancer_variables_are_ignored():
    load(env={"GOSSIP_LB_LISTENN": ":80"})


def test_service_variables_from_an_orchestrator_are_ignored():
    services = ("GOSSIP", "GOSSIP_LB", "GOSSIP_WEB_1")
    links = ("SERVICE_HOST", "SERVICE_PORT", "SERVICE_PORT_HTTP", "PORT", "PORT_80_TCP", "PORT_7946_UDP_ADDR")
    load(env={f"{service}_{link}": "10.0.0.1" for service in services for link in links} | {"HOME": "/"})


def test_advertise_port_defaults_to_7946_regardless_of_the_bind_port():
    assert load(bind="0.0.0.0:99", advertise="10.0.0.1").advertise_endpoint == Endpoint("10.0.0.1", 7946)


def test_an_empty_rpc_address_switches_the_rpc_off():
    assert load(rpc_addr="").rpc_endpoint is None


@pytest.mark.parametrize("size", [16, 24, 32])
def test_all_three_key_sizes_are_accepted(size):
    assert load(encrypt_key=base64.b64encode(bytes(size)).decode()).secret_key == bytes(size)


@pytest.mark.parametrize("text", [KEY, f"{KEY}\n", f"'{KEY}'", f"{KEY[:20]}\r\n{KEY[20:]}\r\n"])
def test_key_may_be_in_a_file_or_contain_line_breaks(tmp_path, text):
    path = tmp_path / "key"
    path.write_text(text)
    assert load(encrypt_file=str(path)).secret_key == bytes(range(32))
    assert load(encrypt_key=text).secret_key == bytes(range(32))
    path.write_text(json.dumps([text.strip("'")]))
    assert read_key_file(path).keys == (bytes(range(32)),)


def test_the_key_none_allows_public_peers_from_every_source(tmp_path):
    (tmp_path / "key").write_text("none\n")
    (tmp_path / "agent.toml").write_text('encrypt_key = "none"')
    for flags, files, environ in (
        ({"encrypt_key": "none"}, [], {}),
        ({"encrypt_file": str(tmp_path / "key")}, [], {}),
        ({}, [tmp_path / "agent.toml"], {}),
        ({}, [], {"GOSSIP_ENCRYPT": "none"}),
    ):
        config = load_config(flags, files, environ)
        assert (config.secret_key, config.allows_public_peers) == (None, True)
        assert validate_config(config) == config
        assert config_warnings(flags, config, environ) == []
    assert not load().allows_public_peers
    assert not load(encrypt_key=KEY).allows_public_peers


def test_a_key_file_that_says_none_yields_to_another_key(tmp_path):
    path = tmp_path / "key"
    path.write_text("none\n")
    (tmp_path / "ring").write_text(json.dumps([KEY]))
    assert not load(encrypt_file=str(path), keyring_file=str(tmp_path / "ring")).allows_public_peers
    assert load(encrypt_file=str(path), encrypt_key=KEY).secret_key == bytes(range(32))
    path.write_text(KEY)
    assert error_of(encrypt_file=str(path), encrypt_key=KEY) == (
        "encrypt_key and encrypt_file are both given: choose one"
    )


def test_key_file_is_limited_to_1_kib_and_keyring_file_to_64_kib(tmp_path):
    path = tmp_path / "key"
    for limit, content, read in (
        (1024, KEY, lambda: load(encrypt_file=str(path)).secret_key),
        (64 * 1024, f'["{KEY}"]', lambda: read_key_file(path).keys[0]),
    ):
        path.write_text(content.rjust(limit))
        assert read() == bytes(range(32))
        path.write_text(content.rjust(limit + 1))
        with pytest.raises(ConfigError, match=f"longer than {limit} bytes"):
            read()


def test_event_handler_variable_has_one_handler_per_line():
    handlers = "member-join,member-leave=a.sh\n\n user=b.sh x=y\n"
    config = load_config({"node_name": "a"}, [], {"GOSSIP_EVENT_HANDLERS": handlers})
    assert config.event_handlers == ("member-join,member-leave=a.sh", "user=b.sh x=y")


def test_name_of_the_maximum_length_is_accepted():
    assert load(node_name="n" * MAX_NAME_BYTES).node_name == "n" * MAX_NAME_BYTES


@pytest.mark.parametrize(
    ("given", "level"), [("err", "ERR"), ("Error", "ERR"), ("warning", "WARN"), ("x", "X")]
)
def test_log_levels_are_normalized(given, level):
    assert normal_level(given) == level


def test_recording_may_be_switched_on_in_a_file_and_in_the_environment(tmp_path):
    path = tmp_path / "gossip.toml"
    path.write_text(f"record = true\nrecord_dir = {str(tmp_path)!r}\ncontrol = '/run/c'\n")
    config = load_config({"node_name": "a"}, [path], {})
    assert (config.record, config.record_dir, config.control) == (True, str(tmp_path), "/run/c")
    config = load_config({"node_name": "a"}, [], {"GOSSIP_RECORD": "1", "GOSSIP_CONTROL": "/run/c"})
    assert (config.record, config.record_dir, config.control) == (True, ".", "/run/c")
    assert not load_config({"node_name": "a"}, [], {}).record


def test_a_tag_may_hold_an_equals_sign():
    assert parse_tag("a=b=c") == ("a", "b=c")


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("nodename = 'a'", "unknown key 'nodename' (did you mean node_name?)"),
        ("zzz = 1", "unknown key 'zzz'"),
        ("node_name = 3", "node_name: expected a string, got 3"),
        ("start_join = ['a', 3]", "start_join: expected a list of strings, got ['a', 3]"),
        ("tags = []", "tags: expected a table of strings, got []"),
        ("tags = { a = 1.5 }", "tags: expected a table of strings, got {'a': 1.5}"),
        ("retry_interval = '5x'", "retry_interval: expected a duration such as 5s or 1m30s, got '5x'"),
        ("retry_interval = []", "retry_interval: expected a duration such as 5s or 1m30s, got []"),
        ("disable_compression = 'x'", "disable_compression: expected true or false, got 'x'"),
        ("a = ", "is not valid TOML: invalid value (at end of document)"),
    ],
)
def test_an_error_in_a_file_names_the_file_the_key_and_the_value(tmp_path, text, expected):
    message = error_of(text, tmp_path)
    assert message.startswith(str(tmp_path / "gossip.toml"))
    assert message.endswith(expected)


@pytest.mark.parametrize(
    ("flags", "expected"),
    [
        ({"node_name": "n" * 513}, "node_name is 513 bytes long: at most 512 are allowed"),
        ({"node_name": "a\nb"}, "node_name 'a\\nb' contains control or undecodable characters"),
        ({"bind": "127.0.0.1:99999"}, "--bind: '127.0.0.1:99999' has the port '99999': expected 0..65535"),
        ({"advertise": "a b"}, "--advertise: 'a b' is not host[:port] (IPv6 as [::1]:7946)"),
        ({"rpc_addr": "unix:"}, "--rpc-addr: 'unix:' names no path: expected unix:/path/to/socket"),
        ({"start_join": ["/a"]}, "--join: '/a' has an empty node name before the slash"),
        ({"retry_join": [":1"]}, "--retry-join: ':1' names no host: expected host[:port]"),
        ({"tags": ["novalue"]}, "--tag: expected KEY=VALUE, got 'novalue'"),
        ({"tags": ["=x"]}, "--tag: expected KEY=VALUE, got '=x'"),
        ({"event_handlers": ["user="]}, "event handler 'user=' has no script: write [FILTER=]SCRIPT"),
        ({"event_handler_timeout": 0.5}, "--event-handler-timeout: expected at least 1s, got 0.5s"),
        ({"tags": {"": "x"}}, "tags: a tag needs a name"),
        ({"tags": {"k": "v" * 600}}, "tags: encoded length of tags (607) exceeds limit of 512 bytes"),
        ({"label": "x" * 256}, "--label: the label is 256 bytes long: at most 255 are allowed"),
        ({"label": "a\nb"}, "--label: the label 'a\\nb' contains control or undecodable characters"),
        (
            {"skip_inbound_label_check": True},
            "skip_inbound_label_check is given without a label: give a label, or leave it out",
        ),
        ({"encrypt_key": "###"}, "--encrypt: expected base64 of 16, 24 or 32 bytes, got something else"),
        ({"encrypt_key": "c2hvcnQ="}, "--encrypt: expected base64 of 16, 24 or 32 bytes, got 5 bytes"),
        ({"encrypt_file": "/none"}, "cannot read encrypt_file /none: no such file or directory"),
        ({"profile": "moon"}, "--profile: expected one of lan, wan, local, got 'moon'"),
        ({"log_format": "xml"}, "--log-format: expected one of logfmt, json, got 'xml'"),
        ({"log_level": "loud"}, "--log-level: expected one of TRACE, DEBUG, INFO, WARN, ERR, got 'LOUD'"),
        ({"retry_interval": "0.5s"}, "--retry-interval: expected at least 1s, got 0.5s"),
        ({"broadcast_timeout": 0}, "--broadcast-timeout: expected at least 1s, got 0s"),
        ({"retry_max_attempts": -1}, "--retry-max: expected at least 0, got -1"),
        ({"ready_fd": 0}, "--ready-fd: expected at least 1, got 0"),
        ({"ready_fd": "x"}, "--ready-fd: expected a whole number, got 'x'"),
        (
            {"record": True, "record_dir": "/none"},
            "record_dir '/none' is not a directory: create it, or name another",
        ),
    ],
)
def test_each_invalid_value_has_its_own_message(flags, expected):
    assert error_of(**flags) == expected


def test_error_in_a_variable_names_the_environment():
    message = error_of(env={"GOSSIP_RETRY_MAX_ATTEMPTS": "many"})
    assert message == "environment variable GOSSIP_RETRY_MAX_ATTEMPTS: expected a whole number, got 'many'"


def test_a_missing_file_is_named(tmp_path):
    with pytest.raises(
        ConfigError, match=r"cannot read configuration .*/none\.toml: no such file or directory"
    ):
        load_config({}, [tmp_path / "none.toml"], {})


def test_binary_file_is_rejected(tmp_path):
    path = tmp_path / "gossip.toml"
    path.write_bytes(b"\xff")
    with pytest.raises(ConfigError, match="is not UTF-8 text"):
        load_config({}, [path], {})


def test_invalid_key_file_is_rejected_without_showing_its_content(tmp_path):
    path = tmp_path / "key"
    path.write_text("topsecret")
    message = error_of(encrypt_file=str(path))
    assert message == f"encrypt_file {path}: expected base64 of 16, 24 or 32 bytes"


def test_secrets_that_others_can_read_cause_a_warning(tmp_path):
    path = tmp_path / "key"
    path.write_text(KEY)
    path.chmod(0o640)
    private = {"encrypt_file": str(path)}
    assert config_warnings(private, load(**private)) == []
    path.chmod(0o644)
    assert config_warnings(private, load(**private)) == [
        f"every user of this machine can read the key in {path} (chmod o-r)"
    ]
    path.unlink()
    assert config_warnings({}, AgentConfig(encrypt_file=str(path))) == []
    flags = {"encrypt_key": KEY, "rpc_auth": "secret"}
    for warning, flag in zip(config_warnings(flags, load(**flags)), ("--encrypt", "--rpc-auth"), strict=True):
        assert warning.startswith(f"{flag} is on the command line, where other users")
        assert KEY not in warning
    env = {"GOSSIP_ENCRYPT_KEY": KEY, "GOSSIP_RPC_AUTH": "secret"}
    assert config_warnings({}, load(env=env)) == []


def test_advice_for_another_users_key_file_keeps_it_readable(tmp_path, monkeypatch):
    path = tmp_path / "key"
    path.write_text(KEY)
    path.chmod(0o644)
    agent = path.stat().st_uid + 1000
    monkeypatch.setattr("os.geteuid", lambda: agent)
    private = {"encrypt_file": str(path)}
    (warning,) = config_warnings(private, load(**private))
    assert warning.endswith(f"(chown {agent}, then chmod o-r)")


def test_zero_and_false_flags_override_the_environment():
    env = {"GOSSIP_DISABLE_COMPRESSION": "true", "GOSSIP_RETRY_MAX_ATTEMPTS": "7"}
    config = load(env=env, disable_compression=False, retry_max_attempts=0)
    assert (config.disable_compression, config.retry_max_attempts) == (False, 0)


@pytest.mark.parametrize("path", ["/dev/zero", "/dev/full"])
def test_device_is_rejected_as_config_or_key_file(path):
    with pytest.raises(ConfigError, match=f"cannot read configuration {path}: not a regular file"):
        load_config({}, [Path(path)], {})
    with pytest.raises(ConfigError, match=f"cannot read encrypt_file {path}: not a regular file"):
        load_config({"encrypt_file": path}, [], {})


def test_a_config_made_in_code_needs_no_files():
    assert AgentConfig(node_name="a", bind="[::1]:0").bind_endpoint == Endpoint("::1", 0)


def test_rejoin_without_a_snapshot_causes_a_warning():
    vain = "rejoin_after_leave has no effect without snapshot_path"
    assert config_warnings({}, load(rejoin_after_leave=True)) == [vain]
    assert config_warnings({}, load(rejoin_after_leave=True, snapshot_path="s")) == []


def test_name_is_limited_to_63_bytes_with_mdns():
    pytest.importorskip("zeroconf")
    assert load(discover="web", node_name="n" * 63).discover == "web"
    expected = "node_name is 64 bytes long: with discover at most 63 are allowed"
    assert error_of(discover="web", node_name="n" * 64) == expected


def test_a_cluster_with_a_dot_is_rejected_with_the_reason():
    assert error_of(discover="my.cluster").endswith("underscores (multicast DNS divides names at dots)")


def test_discovery_without_its_library_says_what_to_install(monkeypatch):
    monkeypatch.setattr("importlib.util.find_spec", lambda _name: None)
    assert error_of(discover="web") == "discover needs the package zeroconf: pip install 'gossip-agent[mdns]'"


@pytest.mark.parametrize(
    ("services", "reason"),
    [
        ({"we b": "1"}, "'we b' is not a service name: use letters"),
        (("web=80:8001",), "--service: service 'web': 80:8001 is a port mapping"),
        ([f"service-{number}=8001" for number in range(40)], "512 bytes: 25 of these 40 services fit"),
    ],
)
def test_invalid_services_are_rejected_before_startup(services, reason):
    with pytest.raises(ConfigError, match=reason):
        load_config({"services": services}, environ={})


def test_services_are_advertised_as_tags():
    config = load_config({"services": ("web=8001", "api=10.0.0.9:8002"), "tags": ("dc=eu",)}, environ={})
    assert config.tags == {"dc": "eu", "svc.web": "8001", "svc.api": "10.0.0.9:8002"}
