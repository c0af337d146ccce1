"""The ways in which a file reaches an agent."""

import os
from pathlib import Path
from typing import NamedTuple

import pytest

WITHOUT_CAPABILITIES = ("setpriv", "--bounding-set=-all", "--inh-caps=-all") if os.geteuid() == 0 else ()
"""A command prefix that makes permissions apply to root too."""
NEEDS_MOUNTS = (pytest.mark.system, pytest.mark.needs("netns"))
LAYOUTS = (
    "plain",
    "link",
    pytest.param("read-only directory", marks=pytest.mark.needs("setpriv")),
    pytest.param("link into a read-only directory", marks=(pytest.mark.system, pytest.mark.needs("setpriv"))),
    pytest.param("bind mount", marks=NEEDS_MOUNTS),
    pytest.param("link to a bind mount", marks=NEEDS_MOUNTS),
)


class Layout(NamedTuple):
    """One file of an agent."""

    stored: Path  # the file that outlasts the agent's container
    given: Path  # the path in the agent's flag
    prefix: tuple[str, ...]  # starts the agent


def arrange(layout: str, folder: Path, content: str) -> Layout:
    """Create a file with `content` below `folder`."""
    given = stored = folder / "volume" / "file"
    stored.parent.mkdir()
    stored.write_text(content)
    prefix: tuple[str, ...] = ()
    if "read-only directory" in layout:
        stored.parent.chmod(0o555)
        prefix = WITHOUT_CAPABILITIES
    if "bind mount" in layout:
        given = folder / "mount-point"
        given.touch()
        prefix = with_mounts(f"mount --bind {stored} {given}")
    if layout.startswith("link"):
        target, given = given, folder / "link"
        given.symlink_to(target.relative_to(folder))
    return Layout(stored, given, prefix)


def with_mounts(script: str) -> tuple[str, ...]:
    """Return a command prefix that first runs `script` in a new mount namespace."""
    return "unshare", "--mount", "sh", "-ec", f'{script}; exec "$@"', "sh"
