"""Each setting of the agent, changed alone, is noticed by a reload and changes only its own parameter."""

from copy import copy

import pytest
from msgspec.structs import force_setattr, replace

from gossip.agent.config.settings import AgentConfig
from gossip.agent.startup import serf_config
from gossip.agent.tasks.reload import changed_keys
from gossip.serf.config import SerfConfig

DEFAULTS = AgentConfig()


def test_reload_notices_each_setting():
    for key in AgentConfig.__struct_fields__:
        changed = copy(DEFAULTS)
        force_setattr(changed, key, object())
        assert changed_keys(DEFAULTS, changed) == [key]


@pytest.mark.parametrize("key", sorted({*AgentConfig.__struct_fields__} & {*SerfConfig.__struct_fields__}))
def test_setting_changes_only_the_protocol_parameter_of_its_name(key):
    default = getattr(DEFAULTS, key)
    value = not default if isinstance(default, bool) else default + 1
    changed = serf_config(replace(DEFAULTS, **{key: value}), 0)
    assert changed == replace(serf_config(DEFAULTS, 0), **{key: value})
