"""Signal names and exit codes."""

from signal import SIGWINCH

import pytest

from gossip.system.signals import exit_code_of, signal_number


@pytest.mark.parametrize("text", ["WINCH", "SIGWINCH", " sigwinch ", str(int(SIGWINCH))])
def test_signal_is_written_as_for_stopsignal(text):
    assert signal_number(text) == SIGWINCH


@pytest.mark.parametrize("text", ["", "SIG", "0", "99", "-1", "²", "9" * 5000, "_IGN", "WINSH"], ids=len)
def test_other_text_names_no_signal(text):
    assert signal_number(text) is None


def test_signal_becomes_128_plus_its_number():
    assert [exit_code_of(code) for code in (0, 3, -9)] == [0, 3, 137]
