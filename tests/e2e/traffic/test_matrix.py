"""With default settings, short faults that cost plain HAProxy nothing cost us nothing either.

These are a few cells of `make matrix`.
"""

import subprocess
import sys

import pytest

from benchmarks.matrix.cells import select
from benchmarks.matrix.results import Contender, Result
from benchmarks.matrix.schedule import Client
from tests.support.paths import ROOT

pytestmark = [
    pytest.mark.system,
    pytest.mark.haproxy,
    pytest.mark.needs("root", "netns"),
    pytest.mark.timeout(600),
]

CELLS = ["cut-all-2s-2.6", "cut-one-6s-2.6", "pause-one-8s-2.6", "dead-agent-all-8s-2.6"]


def test_short_faults_fail_no_patient_client(tmp_path):
    options = ["--contenders", "ours", "plain", "--repeat", "1", "--results", tmp_path]
    command = [sys.executable, "-m", "benchmarks.matrix", *CELLS, *options]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    for cell in select(CELLS):
        result = Result.load(tmp_path, cell)
        assert result, done.stderr
        assert result.moved(Contender.OURS) == 0, done.stdout
        for contender in (Contender.OURS, Contender.PLAIN):
            # Retrying clients wait for only 2 s, so their losses depend on the machine's speed.
            assert set(result.reasons(contender)) <= {Client.RETRYING}, done.stdout
