"""The structs that the policy passes around and stores are immutable."""

import inspect
import pkgutil
from importlib import import_module

import pytest
from msgspec import Struct

import lb.policy
from lb.policy.inputs import PolicyInputs
from lb.policy.plan import PlanConfig
from lb.policy.server_set import SettleConfig

VALUES = sorted(
    {
        kind
        for module in pkgutil.iter_modules(lb.policy.__path__, "lb.policy.")
        for _, kind in inspect.getmembers(import_module(module.name), inspect.isclass)
        if issubclass(kind, Struct) and kind.__module__ == module.name
    },
    key=lambda kind: kind.__qualname__,
)


def test_policy_structs_are_discovered():
    assert {"Registration", "PlanConfig", "PolicyInputs", "Decision"} <= {kind.__name__ for kind in VALUES}


@pytest.mark.parametrize("kind", VALUES, ids=lambda kind: kind.__name__)
def test_policy_structs_are_frozen(kind):
    assert kind.__struct_config__.frozen


@pytest.mark.parametrize("kind", [PlanConfig, SettleConfig, PolicyInputs])
def test_structs_with_many_numbers_take_only_keyword_arguments(kind):
    with pytest.raises(TypeError, match="positional"):
        kind(1)
