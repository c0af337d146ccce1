"""The real Serf accepts the same configuration files and flags."""

import re
import shutil
import subprocess

import pytest

from tests.unit.settings.serf_json_harness import SERF_FLAGS, error_of, load, write

pytestmark = pytest.mark.serf


def ask_serf(*words):
    """Start a real agent that reads its configuration and then stops at a profile it does not know."""
    done = subprocess.run(
        ["serf", "agent", *words, "-profile=none"], capture_output=True, text=True, timeout=30, check=False
    )
    return "Unknown profile: none" in done.stdout, done.stdout


@pytest.mark.parametrize(
    ("content", "is_taken"),
    [
        ({"Node_Name": "a"}, True),
        ({"node-name": "a"}, False),
        ({"bogus": 1}, False),
        ({"node_name": 3}, False),
        ({"advertise": None, "tags": None, "start_join": None}, True),
        ({"retry_max_attempts": "3"}, False),
        ({"retry_interval": "1h2m3.5s"}, True),
        ({"retry_interval": "5x"}, False),
        ({"leave_on_terminate": "x"}, False),
        ({"tags": {"a": 1}}, False),
        ({"syslog_facility": "LOCAL7", "statsd_addr": ""}, True),
        ({"tags": {"a": None}}, True),
        ({"retry_interval": "+5s", "reconnect_interval": "200ms"}, True),
        ({"bind": ":7946", "rpc_addr": ":7373", "start_join": [""]}, True),
        ({"encrypt_key": "AAECAwQF\nBgcICQoLDA0ODw==\n"}, True),
        ({"event_handlers": ["user:=a.sh", "query:=a.sh"]}, True),
        ({"event_handlers": ["member-none=a.sh"]}, False),
        ("[]", False),
        ("", False),
        ('{"a":', False),
    ],
)
def test_real_serf_accepts_and_rejects_the_same_files(tmp_path, content, is_taken):
    file = write(tmp_path / "0.json", content)
    assert ask_serf(f"-config-file={file}")[0] is is_taken
    if is_taken:
        load(tmp_path, content)
    else:
        error_of(tmp_path, content)


def test_every_flag_in_the_help_of_the_real_serf_is_in_our_list():
    done = subprocess.run(
        [shutil.which("serf"), "agent", "-help"], capture_output=True, text=True, timeout=30
    )
    flags = re.findall(r"^  -([a-z-]+)", done.stdout + done.stderr, re.MULTILINE)
    assert len(flags) > 20
    assert set(flags) <= set(SERF_FLAGS)
