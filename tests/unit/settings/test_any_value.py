"""Any value in a variable or a file results in a configuration or in a one-line error."""

import json
from contextlib import suppress

import tomli_w
from hypothesis import example, given
from hypothesis import strategies as st

from gossip.agent.config.settings import AgentConfig
from gossip.agent.config.sources import load_config, validate_config
from gossip.errors import ConfigError
from gossip.settings.setting import settings_of
from gossip.text.toml_writer import inline_text
from lb.haproxy.render.render_config import RenderConfig
from lb.settings.config import LbConfig
from lb.settings.loader import load_lb_config

AGENT, BALANCER = settings_of(AgentConfig), settings_of(LbConfig)
LB_KEYS = (*BALANCER, *(f"haproxy.{name}" for name in RenderConfig.__struct_fields__))
TYPED = st.text() | st.sampled_from(
    ["", " ", '"', "''", "*", ",", ";", "=", "a=", "[]", "{}", "[", "{", "0x1", "-1", ":", "::", "/"]
)
SCALARS = st.none() | st.booleans() | st.integers() | st.integers(min_value=10**300) | st.floats() | TYPED
ANYTHING = st.recursive(
    SCALARS,
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(TYPED, inner, max_size=3),
    max_leaves=5,
)


def some_of(names):
    return st.lists(st.sampled_from(sorted(names)), min_size=4, max_size=4)


def accept_or_reject(load):
    """Anything but a configuration or a `ConfigError` is a bug."""
    with suppress(ConfigError):
        load()


def load_and_validate(*sources):
    """The agent validates a loaded configuration again when it starts, which must change nothing."""
    try:
        config = load_config(*sources)
    except ConfigError:
        return
    assert validate_config(config) == config


@given(st.sampled_from(sorted(AGENT)), TYPED)
def test_any_agent_variable_is_accepted_or_rejected_in_one_line(name, text):
    load_and_validate({}, [], {f"GOSSIP_{name.upper()}": text})


@given(names=some_of(AGENT), value=ANYTHING | st.binary(max_size=3) | st.tuples(TYPED))
@example(names=AGENT, value=("a\0",))
@example(names=AGENT, value=1.5)
def test_any_keyword_argument_is_accepted_or_rejected_in_one_line(names, value):
    for name in names:
        accept_or_reject(lambda name=name: validate_config(AgentConfig(**{name: value})))
        load_and_validate({name: value}, [], {})


@given(st.sampled_from(sorted(BALANCER.keys() - {"haproxy"})), TYPED)
def test_any_lb_variable_is_accepted_or_rejected_in_one_line(name, text):
    accept_or_reject(lambda: load_lb_config(environ={f"GOSSIP_LB_{name.upper()}": text}))


@given(names=some_of(AGENT), value=ANYTHING)
@example(names=AGENT, value="a\0")
@example(names=AGENT, value=["a\0"])
@example(names=AGENT, value="a" * 5000)
def test_any_value_in_an_agent_file_is_accepted_or_rejected_in_one_line(tmp_path_factory, names, value):
    folder = tmp_path_factory.getbasetemp()
    for name in names:
        item = AGENT[name]
        if item.serf_key:
            (folder / "a.json").write_text(json.dumps({item.serf_key: value}))
            load_and_validate({}, [folder / "a.json"], {})
        try:
            text = tomli_w.dumps({name: value})
        except TypeError:  # TOML has no null
            continue
        (folder / "a.toml").write_text(text, "utf-8", "surrogatepass")
        load_and_validate({}, [folder / "a.toml"], {})


@given(names=some_of(LB_KEYS), value=ANYTHING)
@example(names=LB_KEYS, value="a\0")
@example(names=LB_KEYS, value=["a\0"])
@example(names=LB_KEYS, value="a" * 5000)
def test_any_value_in_an_lb_file_is_accepted_or_rejected_in_one_line(tmp_path_factory, names, value):
    path = tmp_path_factory.getbasetemp() / "lb.toml"
    for name in names:
        try:
            text = f"lb.{name} = {inline_text(value)}"
        except TypeError:  # TOML has no null
            continue
        path.write_text(text, "utf-8", "surrogatepass")
        accept_or_reject(lambda: load_lb_config({}, path, {}))
