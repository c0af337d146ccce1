"""A key rotation that is killed at any system call leaves a keyring with which the agent rejoins."""

import json
import re
import signal
import sys
from collections import Counter
from itertools import pairwise

import pytest

from tests.integration.agent.keys_harness import NEW, OLD
from tests.integration.serf_users.layouts import LAYOUTS, arrange
from tests.support import forked
from tests.support.agents import OURS, SERF

pytestmark = [pytest.mark.soak, pytest.mark.serf, pytest.mark.needs("strace"), pytest.mark.timeout(600)]

RINGS = ([OLD], [OLD, NEW], [NEW, OLD], [NEW])
"""The keyring before the rotation, and after `install`, `use` and `remove`."""
SAVE = """
import os, pathlib, sys, tempfile
from gossip.agent.state.key_file import write_key_file
from gossip.wire.keyring import Keyring
ring = Keyring.from_base64(sys.argv[2:])
os.getppid()  # marks the start in the trace
write_key_file(pathlib.Path(sys.argv[1]), ring)
os._exit(0)
"""
IRREGULAR_CALLS = "%memory,getrandom,futex"
"""These calls touch no file, and their number may differ between runs."""


def save(file, ring, trace, *options):
    """Save `ring` under strace, and return the exit code."""
    strace = ["strace", "-qq", "-o", str(trace), "-e", f"trace=!{IRREGULAR_CALLS}", *options]
    return forked.run(
        [*file.prefix, *strace, sys.executable, "-c", SAVE, str(file.given), *ring], 60
    ).returncode


def calls_while_saving(trace):
    """Return each call after the mark, with its number among the process's calls of that name."""
    names = re.findall(r"^(\w+)\(", trace.read_text(), re.MULTILINE)
    counts, calls = Counter(), []
    for name in names:
        counts[name] += 1
        calls.append((name, counts[name]))
    return calls[names.index("getppid") + 1 :]


@pytest.mark.parametrize("layout", LAYOUTS)
def test_agent_rejoins_after_a_kill_at_each_system_call(cluster, tmp_path, layout, show):
    file, trace, kills = arrange(layout, tmp_path, ""), tmp_path / "trace", 0
    for step, (before, after) in enumerate(pairwise(RINGS)):
        old = json.dumps(before, indent=2)
        file.stored.write_text(old)
        assert save(file, after, trace) == 0
        assert json.loads(file.stored.read_text()) == after
        remains = set()
        for name, number in calls_while_saving(trace):
            file.stored.write_text(old)
            assert (
                save(file, after, trace, "-e", f"inject={name}:signal=KILL:when={number}") == -signal.SIGKILL
            )
            remains.add(file.stored.read_text())
            kills += 1
        assert {tuple(json.loads(text)) for text in remains} == {tuple(before), tuple(after)}

        others = tmp_path / f"others-{step}"  # the other members have completed this step
        others.write_text(json.dumps(after))
        seed = cluster.start(SERF, f"seed-{step}", f"-keyring-file={others}")
        for text in remains:
            file.stored.write_text(text)
            name = f"a{len(cluster.all)}"
            agent = cluster.start((*file.prefix, *OURS), name, f"-keyring-file={file.given}")
            assert agent.run("join", seed.host, client=SERF).returncode == 0
            assert agent.statuses()[seed.name] == "alive"
            agent.process.kill()
    show(f"{kills} kills")
