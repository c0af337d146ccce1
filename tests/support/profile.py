"""The timing of the tests' agents: the `local` profile, with timeouts that a busy machine does not reach.

`tests/conftest.py` installs the timing, so it applies to every agent in a test's process that has the `local`
profile, whichever harness starts the agent. The other profiles and the simulator are unchanged.
"""

from msgspec.structs import force_setattr, replace

from gossip.agent import startup
from gossip.agent.service import Agent
from gossip.swim.config import SwimConfig

SETTINGS = {"profile": "local", "retry_interval": 1.0}
"""The settings that every harness gives its agents."""
STREAM_TIMEOUT = 60.0
"""Seconds for a join or a push/pull. A test of that timeout patches this value."""
NO_FAILURES = {"verifiers": 0, "suspicion_mult": 120, "confirmations": 1}
"""A suspect has two minutes to refute, which is the time limit of a test.

The agent still passes on a confirmation, so that it does not delay an agent that detects failures.
"""


def install() -> None:
    """Apply the timing to the agents that this process starts from now on."""
    serf_config = startup.serf_config

    def with_long_timeouts(config, *others):
        chosen = serf_config(config, *others)
        if config.profile != "local":
            return chosen
        return replace(chosen, swim=replace(chosen.swim, stream_timeout=STREAM_TIMEOUT, **NO_FAILURES))

    startup.serf_config = with_long_timeouts


def detect_failures(agent: Agent) -> None:
    """Make a running agent declare members failed as quickly as the real `local` profile does."""
    for name in NO_FAILURES:
        force_setattr(agent.driver.node.config.swim, name, getattr(SwimConfig.local(), name))
