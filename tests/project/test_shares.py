"""Successive commits run all long tests that are short enough for CI."""

import subprocess
import sys

from hypothesis import given
from hypothesis import strategies as st

from tests.support.paths import ROOT
from tests.support.shares import MAX_TIMEOUT, SHARES, share_of


@given(first=st.integers(0, 10_000), count=st.integers(0, 3 * SHARES))
def test_successive_shares_have_each_test_once(first, count):
    tests = [f"test_{number}" for number in range(count)]
    timeouts = {**dict.fromkeys(tests, MAX_TIMEOUT), "test_too_long": MAX_TIMEOUT + 1}
    chosen = [test for number in range(first, first + SHARES) for test in share_of(timeouts, number)]
    assert sorted(chosen) == sorted(tests)


def test_option_selects_only_among_the_tests_of_the_level(tmp_path):
    (tmp_path / "test_new.py").write_text(
        "from pytest import mark\n"
        "def test_a_short(): ...\n"
        f"@mark.soak\n@mark.timeout({MAX_TIMEOUT + 1})\ndef test_b_too_long(): ...\n"
        "@mark.soak\ndef test_d(): ...\n"
        "@mark.soak\ndef test_c(): ...\n"
    )
    command = [sys.executable, "-m", "pytest", "-q", "-p", "tests.conftest", "--collect-only", tmp_path]
    output = subprocess.check_output([*command, "--level=soak", "--share=0"], cwd=ROOT, text=True)
    assert [line.split("::")[1] for line in output.splitlines() if "::" in line] == ["test_c"]
