"""One rule for values as people type them, in flags, variables and files of both programs."""

import pytest
import tomli_w
from hypothesis import given
from hypothesis import strategies as st

from gossip.agent.config.sources import load_config
from gossip.errors import ConfigError
from gossip.settings.lenient import bare
from lb.settings.loader import load_lb_config

AGENT = {
    "GOSSIP_NODE_NAME": "web-1",
    "GOSSIP_PROFILE": "wan",
    "GOSSIP_RETRY_INTERVAL": "5s",
    "GOSSIP_PROTOCOL": "4",
    "GOSSIP_REPLAY_ON_JOIN": "true",
    "GOSSIP_TAGS": "role=backend,port=8001",
    "GOSSIP_RETRY_JOIN": "a,b:1",
    "GOSSIP_RPC_AUTH": "secret",
    "GOSSIP_EVENT_HANDLERS": "user=./a.sh x",
}
BALANCER = {
    "GOSSIP_LB_LISTEN": "*:80,[::1]:81",
    "GOSSIP_LB_BACKENDS": "web,api",
    "GOSSIP_LB_MIN_SERVERS": "2",
    "GOSSIP_LB_VALIDATE_COMMAND": "haproxy -c -f {file}",
    "GOSSIP_LB_ON_FOREIGN_EDIT": "hold",
}
AROUND = ['"{}"', "'{}'", "“{}”", " {} ", "{}\r", "\ufeff{}", "\t'{}' ", '" {} "', "{}\u200b\xa0"]


def agent(env, text=None, tmp_path=None, **flags):
    files = []
    if text is not None:
        files = [tmp_path / "a.toml"]
        files[0].write_text(text)
    return load_config({"node_name": "a"} | flags, files, env)


def error_of(*args, **kwargs):
    with pytest.raises(ConfigError) as caught:
        agent(*args, **kwargs)
    return str(caught.value)


@pytest.mark.parametrize("around", AROUND)
def test_quotes_and_whitespace_around_a_variable_are_removed(around):
    for load, plain in ((load_config, AGENT), (load_lb_config, BALANCER)):
        typed = {name: around.format(value) for name, value in plain.items()}
        assert load(environ=typed) == load(environ=plain) != load(environ={})


@pytest.mark.parametrize("around", AROUND)
def test_quotes_and_whitespace_are_removed_in_flags_and_files(tmp_path, around):
    value = around.format("blue")
    assert agent({}, label=value).label == "blue"
    text = tomli_w.dumps({"label": value, "retry_join": [value], "tags": {"role": value}})
    config = agent({}, text, tmp_path)
    assert (config.label, config.tags, config.retry_join) == ("blue", {"role": "blue"}, ("blue",))


@pytest.mark.parametrize(
    "text",
    [
        'role="backend",port="8001"',
        '"role=backend","port=8001"',
        "role=backend, port=8001",
        "role = backend,port = 8001,",
        "role=backend\nport=8001\n",
        '{"role": "backend", "port": 8001}',
    ],
)
def test_tags_in_a_variable_may_be_written_in_common_forms(text):
    assert agent({"GOSSIP_TAGS": text}).tags == {"role": "backend", "port": "8001"}


@pytest.mark.parametrize(
    "text", ["role=backend;port=8001", "role=backend port=8001", "role=backend | port=8001"]
)
def test_tags_without_a_comma_between_them_are_rejected(text):
    value = text.removeprefix("role=")
    reason = f"the value of 'role' would be {value!r}: separate entries with commas"
    expected = f"environment variable GOSSIP_TAGS: {reason}"
    assert error_of({"GOSSIP_TAGS": text}) == expected


@pytest.mark.parametrize(
    "text",
    [
        "a,b:1,[::1]",
        "a b:1 [::1]",
        "a;b:1;[::1]",
        "a, b:1,\n[::1]",
        '["a", "b:1", "[::1]"]',
        "'a','b:1',[::1]",
    ],
)
def test_a_list_may_be_separated_in_any_usual_way(text):
    assert agent({"GOSSIP_RETRY_JOIN": text}).retry_join == ("a", "b:1", "[::1]")
    assert agent({}, retry_join=[text]).retry_join == ("a", "b:1", "[::1]")


def test_seed_may_begin_with_a_name_that_contains_spaces():
    assert agent({}, retry_join=["web 1/10.0.0.1"]).retry_join == ("web 1/10.0.0.1",)


def test_unmatched_quote_is_reported_without_showing_the_secret():
    reason = 'a quote (") is unmatched: remove it, or add the matching quote'
    assert error_of({"GOSSIP_LABEL": '"blue'}) == f"environment variable GOSSIP_LABEL: {reason}"
    assert error_of({"GOSSIP_TAGS": 'role=backend"'}) == f"environment variable GOSSIP_TAGS: {reason}"
    assert error_of({"GOSSIP_RETRY_JOIN": 'a,"b'}) == f"environment variable GOSSIP_RETRY_JOIN: {reason}"
    assert error_of({"GOSSIP_RPC_AUTH": 'hush"'}) == f"environment variable GOSSIP_RPC_AUTH: {reason}"


@pytest.mark.parametrize("empty", ["", " ", '""', "''", "\r"])
def test_an_empty_variable_is_not_set(empty):
    for load, plain in ((load_config, AGENT), (load_lb_config, BALANCER)):
        assert load(environ=dict.fromkeys(plain, empty)) == load(environ={})


def test_empty_value_overrides_only_settings_that_may_be_empty(tmp_path):
    text = 'label = "blue"\nstart_join = ["", " "]\nretry_interval = ""'
    assert agent({"GOSSIP_LABEL": ""}, text, tmp_path).label == "blue"
    assert agent({}, text, tmp_path).start_join == ()
    assert agent({"GOSSIP_RPC_ADDR": ""}).rpc_endpoint is None
    assert load_lb_config({"stats_bind": ""}, None, {}).render.stats_bind is None


def test_quotes_around_a_script_path_are_kept_for_the_shell():
    handlers = "user='/opt/my scripts/a.sh'\n\"/opt/my scripts/b.sh\"\n'member-join=sh -c \"x y\"'"
    assert agent({"GOSSIP_EVENT_HANDLERS": handlers}).event_handlers == (
        "user='/opt/my scripts/a.sh'",
        '"/opt/my scripts/b.sh"',
        'member-join=sh -c "x y"',
    )


@pytest.mark.parametrize(
    ("text", "value"), [("yes", True), ("ON", True), ("1", True), ("no", False), ("off", False)]
)
def test_boolean_accepts_common_spellings(text, value):
    assert agent({"GOSSIP_REPLAY_ON_JOIN": text}).replay_on_join is value


def test_choices_are_case_insensitive():
    assert agent({"GOSSIP_PROFILE": "WAN", "GOSSIP_LOG_FORMAT": "Json"}).profile == "wan"


@given(st.text(), st.sampled_from(AROUND))
def test_bare_is_idempotent(text, around):
    plain = bare(text)
    if plain == bare(plain) and not {'"', "'", "“", "”"} & set(plain):
        assert bare(around.format(plain)) == plain


def test_trailing_comment_never_becomes_part_of_a_value():
    with pytest.raises(ConfigError, match="GOSSIP_NODE_NAME ends in a comment, which docker makes part"):
        load_config(environ={"GOSSIP_NODE_NAME": "web-1  # the first"})
    assert load_config(environ={"GOSSIP_NODE_NAME": '"web #1"'}).node_name == "web #1"
    assert load_config({"node_name": "web #1"}, environ={}).node_name == "web #1"
    assert agent({"GOSSIP_EVENT_HANDLERS": "echo x  # y"}).event_handlers == ("echo x  # y",)


def test_missing_or_superfluous_quotes_in_toml_do_not_change_a_value(tmp_path):
    text = "retry_max_attempts = '3'\nreplay_on_join = 'true'\ntags = { port = 8001 }"
    config = agent({}, text, tmp_path)
    assert (config.retry_max_attempts, config.replay_on_join, config.tags) == (3, True, {"port": "8001"})


def test_tag_that_is_not_utf_8_is_rejected():
    with pytest.raises(ConfigError, match="tags: 'site' has the byte 0xf6, which is not UTF-8"):
        agent({"GOSSIP_TAGS": "site=K\udcf6ln"})


# --- settings in the wrong place --------------------------------------------------------------------------


@pytest.mark.parametrize(
    "key", ["encrypt_key", "encrypt-key", "ENCRYPT_KEY", "encrypt", "rpc_auth", "retry_join", "label"]
)
def test_setting_below_the_tags_header_is_rejected(tmp_path, key):
    text = f'[tags]\nrole = "web"\n{key} = "AAECAwQFBgcICQoLDA0ODw=="'
    message = error_of({}, text, tmp_path)
    assert message.startswith(f"{tmp_path}/a.toml: {key} is below [tags], where it does not set ")
    assert message.endswith(": move it above [tags]")
    assert "AAEC" not in message


def test_lb_setting_below_another_header_is_rejected(tmp_path):
    (tmp_path / "lb.toml").write_text("[lb.haproxy]\nbalance = 'first'\nlisten = ['*:80']")
    with pytest.raises(ConfigError, match=r"listen is below \[lb\.haproxy\], where it does not set listen"):
        load_lb_config({}, tmp_path / "lb.toml", {})


def test_secret_cannot_become_a_tag_from_any_source(tmp_path):
    (tmp_path / "a.json").write_text('{"tags": {"encrypt_key": "x"}}')
    for load in (
        lambda: agent({"GOSSIP_TAGS": "encrypt_key=x"}),
        lambda: agent({}, tags=["rpc_auth=x"]),
        lambda: load_config({}, [tmp_path / "a.json"], {}),
    ):
        with pytest.raises(ConfigError, match="would reveal the secret"):
            load()


# --- impossible values ------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("name", "text", "reason"),
    [
        ("a.toml", "retry_interval = " + "9" * 400, "is not between 0 and ten years"),
        ("a.toml", "retry_max_attempts = -" + "9" * 400, "retry_max_attempts: expected at least 0, got -999"),
        ("a.json", '{"protocol": ' + "9" * 400 + "}", "protocol: expected at most 5, got 999"),
        ("a.json", r'{"node_name": "\ud800"}', r"node_name: \ud800 is half of a surrogate pair"),
        ("a.json", r'{"tags": {"\udfff": "x"}}', r"tags: \udfff is half of a surrogate pair"),
        ("a.json", r'{"start_join": ["\ud800"]}', r"start_join: \ud800 is half of a surrogate pair"),
    ],
)
def test_unrepresentable_value_is_rejected_in_one_short_line(tmp_path, name, text, reason):
    (tmp_path / name).write_text(text)
    with pytest.raises(ConfigError) as caught:
        load_config({}, [tmp_path / name], {})
    assert reason in str(caught.value)
    assert len(str(caught.value)) < 300


def test_required_list_may_not_be_empty(tmp_path):
    (tmp_path / "lb.toml").write_text("[lb]\nbackends = []\nlisten = ['*:80']")
    with pytest.raises(ConfigError, match=r"lb\.backends: expected at least one value, got none"):
        load_lb_config({}, tmp_path / "lb.toml", {})
