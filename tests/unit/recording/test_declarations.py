"""Checks that any setting, input or effect can be recorded and replayed.

The test values are generated from the declared types, so new fields are covered automatically.
"""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from enum import Enum
from inspect import signature
from random import Random
from types import UnionType
from typing import Annotated, Union, get_args, get_origin

import pytest
from msgspec import Struct
from msgspec.structs import fields

from gossip.agent.config.settings import AgentConfig
from gossip.agent.config.sources import load_config
from gossip.agent.startup import serf_config
from gossip.errors import GossipError
from gossip.recording.inputs import COMMANDS
from gossip.recording.recorder import outcome
from gossip.recording.replay import ARGUMENTS
from gossip.serf.effects import Effect
from gossip.serf.members import MemberStatus, SerfMember
from gossip.serf.node import LocalMember, SerfNode
from gossip.settings.duration import MAX_SECONDS, Seconds
from gossip.settings.setting import Declared, settings_of
from gossip.wire.codec import encode
from gossip.wire.messages import Alive
from tests.unit.recording.harness import START, Recorded
from tests.unit.serf.harness import address_of, alive

LEAST_ABOVE = 1e-9
SETTINGS = settings_of(AgentConfig)


def texts(item: Declared) -> Sequence[str]:
    """Return example values for a setting, including its minimum and maximum."""
    least, most = item.setting.at_least, item.setting.at_most
    if item.is_switch:
        return ("yes", "no")
    if item.is_duration:
        above = None if item.setting.above is None else item.setting.above + LEAST_ABOVE
        return (f"{above or least or 0:.9f}s", f"{most or MAX_SECONDS}")
    if item.is_number:
        return (f"{least or 0:.0f}", f"{most or 2**31:.0f}")
    return item.setting.choices


def recorded_agent(config: AgentConfig) -> Recorded:
    """Return a recorded node that has been started the way an agent with `config` starts it."""
    me = LocalMember("me", bytes((127, 0, 0, 1)), 7946, config.tags, config.protocol)
    recorded = Recorded(SerfNode(serf_config(config, 0), me, rng=Random(1), now=START))
    recorded.node.keep_joining(
        ("seed",),
        replay=config.replay_on_join,
        interval=config.retry_interval,
        max_attempts=config.retry_max_attempts,
        now=START,
    )
    return recorded


@pytest.mark.parametrize("choice", range(max(len(texts(item)) for item in SETTINGS.values())))
def test_agent_with_any_settings_replays_a_failed_join_and_a_member_failure(choice):
    chosen = {
        name: written[choice % len(written)] for name, item in SETTINGS.items() if (written := texts(item))
    }
    others = {"label": "x", "tags": "role=web"}
    config = load_config(environ={f"GOSSIP_{name.upper()}": text for name, text in (chosen | others).items()})
    recorded = recorded_agent(config)
    node = recorded.node
    node.seeds_resolved(1, {"seed": (address_of("n1"),)}, (), START)
    node.contact_ended(1, address_of("n1"), "refused", now=START)
    recorded.settle()
    node.receive_packet([encode(alive("n1"))], address_of("n1"), START)
    recorded.settle()
    recorded.advance(60.0)
    assert recorded.check().effects


# --- instances of subclasses of the declared types ----------------------------------------------------------


class Text(str):
    __slots__ = ()


class Count(int):
    pass


class Raw(bytes):
    pass


SPECIAL = {str: Text("n1"), int: Count(3), float: Seconds(START + 1), bytes: Raw(4), bool: True}


def example(kind):
    """Return an example value of the type `kind`, using subclasses of the built-in types where possible."""
    origin, inner = get_origin(kind), get_args(kind)
    if kind in SPECIAL:
        return SPECIAL[kind]
    if kind is SerfMember:
        return SerfMember(example(Alive), MemberStatus.ALIVE, 0, START)
    if origin is Annotated:
        return example(inner[0])
    if origin in (UnionType, Union):
        return example(next(each for each in inner if each is not type(None)))
    if origin is tuple:
        return tuple(example(each) for each in inner if each is not Ellipsis)
    if origin in (dict, Mapping):
        return {example(inner[0]): example(inner[1])}
    if issubclass(kind, Enum):
        return next(iter(kind))
    assert issubclass(kind, Struct), f"what is an example of {kind}?"
    return kind(**{field.name: example(field.type) for field in fields(kind)})


@pytest.mark.parametrize("verb", COMMANDS)
def test_any_input_is_recorded_and_replayed(verb):
    recorded = Recorded()
    names = [name for name in signature(getattr(SerfNode, verb)).parameters if name != "self"]
    with suppress(GossipError):
        getattr(recorded.node, verb)(**{name: example(ARGUMENTS[name]) for name in names})
    recorded.settle()
    recorded.check()


@pytest.mark.parametrize("kind", get_args(Effect))
def test_any_effect_can_be_checksummed(kind):
    total, _ = outcome([example(kind)])
    assert total
