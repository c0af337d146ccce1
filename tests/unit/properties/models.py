"""Runs the product next to a model of its rules, for thousands of steps per second.

A model is a class. Its `@step` methods give one input to the product and to the model, and its `check` method
compares the two after each step.

Hypothesis's own state machines spend most of their time on drawing values. Here Hypothesis draws one seed for
each run. A failing run is shrunk by leaving out steps, and is printed as Python code.
"""

import inspect
from contextlib import nullcontext
from math import ceil
from random import Random

import pytest
from hypothesis import Phase, given, note, settings
from hypothesis import strategies as st

from gossip.swim.config import SwimConfig

BOTH = (False, True)
RARELY = (False, False, False, True)
PROFILES = {"lan": SwimConfig.lan(), "wan": SwimConfig.wan(), "local": SwimConfig.local()}
DEFAULT_EXAMPLES = settings.get_profile("test").max_examples


def examples(count, **options):
    """Return settings with `count` examples by default, and proportionally more in a longer profile."""
    return settings(max_examples=ceil(count * settings().max_examples / DEFAULT_EXAMPLES), **options)


def given_choices(count, /, **choices):
    """Decorate a test that takes one of the `choices` for each argument. Each shrinks to the first choice."""

    def choose(indexes):
        pairs = zip(choices.items(), indexes, strict=True)
        return {name: list(values)[index % len(values)] for (name, values), index in pairs}

    def decorate(check):
        def test(indexes):
            arguments = choose(indexes)
            note(_format(check.__name__, arguments))
            check(**arguments)

        test.__name__ = check.__name__
        return examples(count, phases=[Phase.generate, Phase.shrink])(
            given(st.binary(min_size=len(choices), max_size=len(choices)))(test)
        )

    return decorate


def step(frequency=1, /, **choices):
    """Mark a step or the constructor of a model, and list the `choices` for each of its arguments."""

    def decorate(method):
        method.frequency = frequency
        method.choices = {name: list(values) for name, values in choices.items()}
        return method

    return decorate


def model_test(model, *, runs, steps):
    """Return the test of the class `model`."""

    @examples(runs, phases=[Phase.generate], report_multiple_bugs=False)
    @given(st.integers(0, 2**64))
    def test(seed):
        options, script = _generate(model, steps, Random(seed))
        if _fails(model, options, script):
            script = _shrink(model, options, script)
            note(f"state = {_format(model.__name__, options)}")
            for call in script:
                note(f"state.{_format(*call)}")
            _run(model, options, script)
            raise AssertionError("the run has failed only once, so it is not deterministic")

    return test


def _generate(model, length, rng):
    def arguments(method):
        return {name: rng.choice(values) for name, values in method.choices.items()}

    methods = dict(inspect.getmembers(model, lambda member: hasattr(member, "choices")))
    options = arguments(methods.pop("__init__"))
    # Each run favours other steps. An even mix would rarely fill a buffer, or leave a timer alone.
    weights = [method.frequency * rng.choice((0.1, 1, 1, 3)) for method in methods.values()]
    names = rng.choices(list(methods), weights, k=length)
    return options, [(name, arguments(methods[name])) for name in names]


def _run(model, options, script):
    state = model(**options)
    state.check()
    for name, arguments in script:
        getattr(state, name)(**arguments)
        state.check()


def _fails(model, options, script):
    try:
        _run(model, options, script)
    except (Exception, pytest.fail.Exception) as error:
        if "from pytest-timeout" in str(error):  # not a fault of this run
            raise
        return True
    return False


def _shrink(model, options, script):
    for size in (64, 16, 4, 2, 1, 1):
        for start in reversed(range(0, len(script), size)):
            shorter = script[:start] + script[start + size :]
            if _fails(model, options, shorter):
                script = shorter
    return script


def _format(name, arguments):
    listed = ", ".join(f"{key}={value!r}" for key, value in arguments.items())
    return f"{name}({listed})"


def raises_if(condition, error):
    """Return a context that expects `error` exactly if `condition` is true."""
    return pytest.raises(error) if condition else nullcontext()
