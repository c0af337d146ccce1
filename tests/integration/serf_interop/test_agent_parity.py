"""Checks that our agent and Serf behave the same for encryption, reloading and key generation."""

import json
import signal
import subprocess
from base64 import b64decode, b64encode

import pytest

from tests.support.agents import OURS, SERF
from tests.support.waiting import eventually

pytestmark = [pytest.mark.system, pytest.mark.serf]


@pytest.mark.parametrize("size", [16, 24, 32])
def test_both_encrypt_with_keys_of_all_three_sizes(cluster, size):
    flag = f"-encrypt={b64encode(bytes(range(size))).decode()}"
    ours, serfs = cluster.start(OURS, "ours", flag), cluster.start(SERF, "serfs", flag)
    assert ours.run("join", serfs.host).returncode == 0
    both = {"ours": "alive", "serfs": "alive"}
    for agent in (ours, serfs):
        eventually(lambda agent=agent: agent.statuses() == both, 20, "two members")


@pytest.mark.parametrize("program", [OURS, SERF], ids=["ours", "serf"])
def test_sighup_reloads_tags_and_handlers(cluster, tmp_path, program):
    file, shown = tmp_path / "agent.json", tmp_path / "shown"
    file.write_text(json.dumps({"tags": {"role": "old"}, "event_handlers": []}))
    agent = cluster.start(program, "c1", f"-config-file={file}")
    file.write_text(json.dumps({"tags": {"role": "new"}, "event_handlers": [f"user=echo x >> {shown}"]}))
    agent.signal(signal.SIGHUP)
    eventually(lambda: agent.members()["c1"].tags == {"role": "new"}, 20, "the new tag")
    assert agent.run("event", "-coalesce=false", "deploy").returncode == 0
    eventually(shown.exists, 20, "the new handler")


def test_a_new_key_has_32_bytes():
    for program in (OURS, SERF):
        done = subprocess.run([*program, "keygen"], capture_output=True, text=True, timeout=30, check=True)
        assert len(b64decode(done.stdout)) == 32
