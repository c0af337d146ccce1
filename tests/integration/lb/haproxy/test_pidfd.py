"""The pidfd wrappers, with and without Python's own pidfd functions."""

import os
import signal
import subprocess

import pytest

from lb.haproxy.process.pidfd import P_PIDFD, open_pidfd, signal_pidfd


@pytest.mark.parametrize("has_functions", [True, False])
def test_process_is_signalled_and_awaited_through_its_pidfd(has_functions, monkeypatch):
    if not has_functions:
        monkeypatch.delattr(os, "pidfd_open", raising=False)
        monkeypatch.delattr(signal, "pidfd_send_signal", raising=False)
    child = subprocess.Popen(["sleep", "60"])
    handle = open_pidfd(child.pid)
    try:
        signal_pidfd(handle, signal.SIGTERM)
        assert os.waitid(P_PIDFD, handle, os.WEXITED).si_status == signal.SIGTERM
        child.returncode = -signal.SIGTERM
        with pytest.raises(ProcessLookupError):
            signal_pidfd(handle, signal.SIGTERM)
        with pytest.raises(ProcessLookupError):
            open_pidfd(child.pid)
    finally:
        os.close(handle)
        child.kill()
