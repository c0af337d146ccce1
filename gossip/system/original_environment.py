"""The environment variables that this process was given, for the programs that it starts.

The launcher of the self-contained /opt/gossip hides variables that would disturb the bundled interpreter,
such as LD_PRELOAD, by adding `HIDDEN_PREFIX` to their names. Python itself may add LC_CTYPE.

`gossip run` imports this module before it starts the application, so the module imports only `os`.
"""

import os

HIDDEN_PREFIX = "_GOSSIP_HIDDEN_"
LAUNCHER_VARIABLE = "_GOSSIP_LAUNCHER"
"""The path of the launcher, if the launcher started this process."""
UNSHARED_SECRETS = ("GOSSIP_LB_ACME_EAB_KEY", "_BASIC_AUTH")
"""The endings of gossip-lb's variables that children do not get. HAProxy's ``show env`` would print them."""


def original_environment() -> dict[str, str]:
    """Return the variables as they were before the launcher and Python changed them."""
    try:
        with open("/proc/self/environ", "rb") as file:  # noqa: PTH123 - pathlib is slow to import
            entries = file.read().split(b"\0")
    except OSError:
        return current_environment()
    variables: dict[str, str] = {}
    for entry in entries:
        name, equals, value = os.fsdecode(entry).partition("=")
        if name and equals:
            variables.setdefault(name, value)  # getenv also returns the first of two entries
    return _restored(variables)


def current_environment() -> dict[str, str]:
    """Return `os.environ`, including this program's own changes, without the launcher's changes."""
    return _restored(dict(os.environ))


def without_secrets(variables: dict[str, str]) -> dict[str, str]:
    """Return `variables` without `UNSHARED_SECRETS`."""
    hidden = {name for name in variables if name.startswith("GOSSIP_LB_") and name.endswith(UNSHARED_SECRETS)}
    return {name: value for name, value in variables.items() if name not in hidden}


def _restored(variables: dict[str, str]) -> dict[str, str]:
    restored: dict[str, str] = {}
    for name, value in variables.items():
        if name.startswith(HIDDEN_PREFIX):
            restored.setdefault(name.removeprefix(HIDDEN_PREFIX), value)
        elif name != LAUNCHER_VARIABLE:
            restored[name] = value
    return restored
