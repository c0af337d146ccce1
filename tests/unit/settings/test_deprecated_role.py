"""The warning about ``--role`` is a log message like any other."""

import json
import signal
import subprocess
import sys


def test_role_warning_is_json_in_a_json_log():
    flags = ["--role=web", "--log-format=json", "--bind=127.0.0.1:0", "--rpc-addr="]
    command = [sys.executable, "-m", "gossip", "agent", *flags]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as agent:
        first_line = agent.stderr.readline()
        agent.send_signal(signal.SIGKILL)
    assert "'--role' has been replaced" in json.loads(first_line)["msg"]
