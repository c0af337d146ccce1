"""Settings and waits for the tests of the Python API."""

import gossip
from tests.support import profile

TIMEOUT = 60.0
"""Ends a wait in a test that is broken."""
DEAD_SEED = "127.0.0.1:1"


def settings(name, **others):
    """Return the settings of an agent on a port of its own, without an RPC server."""
    defaults = {"node_name": name, "bind": "127.0.0.1:0", "rpc_addr": ""}
    return gossip.AgentConfig(**profile.SETTINGS | defaults | others)


def address(agent):
    return str(agent.members()[0].address)


def names(agent):
    return sorted(member.name for member in agent.members())
