"""The validation command: its result, its time and output limits, and the cleanup of its processes."""

import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from lb.haproxy.process.validate import MAX_OUTPUT_BYTES, MAX_REASON_LENGTH, WITHOUT_SYSTEM_CAS, Validator
from lb.settings.config import LbConfig
from lb.site.host_facts import validator_of
from tests.support.paths import ROOT
from tests.support.real_haproxy import is_alive
from tests.support.waiting import eventually

TARGET = Path("/somewhere/haproxy.cfg")

VALID = b"""global
defaults
    mode http
    timeout connect 1s
    timeout client 1s
    timeout server 1s
frontend fe
    bind 127.4.0.1:1
    default_backend be
backend be
    server a 127.4.0.1:2
"""


@pytest.fixture
def candidate(tmp_path: Path) -> Path:
    path = tmp_path / ".lb.x.tmp"
    path.write_bytes(VALID)
    return path


def shell(script: str, timeout: float = 10.0) -> Validator:
    return Validator(("sh", "-c", script, "{file}"), timeout)


@pytest.mark.haproxy
def test_haproxy_accepts_a_valid_file(candidate: Path) -> None:
    assert Validator().check(candidate, shown_as=TARGET) is None


@pytest.mark.haproxy
@pytest.mark.parametrize(
    ("content", "complaint"),
    [
        (VALID + b"    sever b 127.4.0.1:3\n", "unknown keyword 'sever'"),
        (VALID.replace(b"\nbackend be", b"\nbackend bee"), "unable to find required default_backend"),
        (VALID + b"    server a 127.4.0.1:3\n", "already defined"),
        (VALID + b"    server b 127.4.0.1:70000\n", "port"),
        (VALID + b"    server b 127.4.0.1:3", "Missing LF"),
        (VALID + b"    server b \xff\xfe#\x01:1\n", ""),
        (b"", "will not start (no listener)"),
    ],
)
def test_invalid_file_is_explained_in_one_line(candidate: Path, content: bytes, complaint: str) -> None:
    candidate.write_bytes(content)
    reason = Validator().check(candidate, shown_as=TARGET)
    assert reason
    assert complaint in reason
    assert reason.isprintable()
    assert str(candidate) not in reason


@pytest.mark.haproxy
def test_relative_paths_are_resolved_in_haproxys_directory(candidate: Path) -> None:
    (candidate.parent / "503.http").write_text("HTTP/1.0 503 x\r\n\r\n")
    candidate.write_bytes(VALID.replace(b"mode http\n", b"mode http\n    errorfile 503 503.http\n"))
    assert Validator(directory=lambda: candidate.parent).check(candidate, shown_as=TARGET) is None
    reason = Validator(directory=lambda: Path("/")).check(candidate, shown_as=TARGET)
    assert reason is not None
    assert "503.http" in reason


def test_missing_directory_is_named_in_the_error(candidate: Path) -> None:
    gone = candidate.parent / "gone"
    reason = Validator(("true", "{file}"), directory=lambda: gone).check(candidate, shown_as=TARGET)
    assert reason is not None
    assert reason.startswith(f"cannot run the validation command true in {gone}: No such file or directory")


AS_ANOTHER = """
#include <unistd.h>
int main(int c, char **v) { setresgid(0, 0, 0); setresuid(0, 0, 0); execvp(v[1], v + 1); return 9; }
"""
CHECK_AS_NOBODY = """
import os, sys
from pathlib import Path
from lb.settings.config import LbConfig
from lb.haproxy.process.validate import WITHOUT_SYSTEM_CAS, Validator
os.setresgid(65534, 65534, 65534); os.setresuid(65534, 65534, 65534)
validator = Validator(tuple(sys.argv[3:]), float(sys.argv[2]), lambda: Path("/"))
print(validator.check(Path(sys.argv[1]), shown_as=Path("/x.cfg")))
"""


@pytest.mark.system
@pytest.mark.needs("other_user")
@pytest.mark.needs("cc")
@pytest.mark.parametrize(
    ("command", "verdict"),
    [
        ("true", "None"),
        ("false", "runas refused /x.cfg with status 1"),
        (
            "sleep",
            "did not finish validating /x.cfg within 0.5 s and cannot be stopped: it runs as another user",
        ),
    ],
)
def test_command_running_as_another_user_gives_a_result_or_a_clear_error(command: str, verdict: str) -> None:
    with tempfile.TemporaryDirectory() as name:
        directory = Path(name)
        directory.chmod(0o755)
        (directory / "c.c").write_text(AS_ANOTHER)
        runas = directory / "runas"
        subprocess.run(["cc", "-o", runas, directory / "c.c"], check=True)
        runas.chmod(0o4755)
        words = (str(runas), "sleep", "3", "{file}")[: 3 if command == "sleep" else 0] or (
            str(runas),
            command,
        )
        timeout = "0.5" if command == "sleep" else "30"
        done = subprocess.run(
            [sys.executable, "-c", CHECK_AS_NOBODY, directory / "c.c", timeout, *words],
            cwd=ROOT,
            capture_output=True,
            text=True,
            timeout=60,
            check=False,
        )
    assert verdict in done.stdout.replace(name + "/", ""), done.stderr


def test_hanging_command_is_killed(candidate: Path) -> None:
    with pytest.raises(
        TimeoutError, match=r"sh did not finish validating /somewhere/haproxy\.cfg within 0\.2 s"
    ):
        shell("sleep 600 & sleep 600", timeout=0.2).check(candidate, shown_as=TARGET)


def test_command_that_closes_its_output_and_hangs_is_killed(candidate: Path) -> None:
    with pytest.raises(TimeoutError):
        shell("exec >&- 2>&-; sleep 60", timeout=0.2).check(candidate, shown_as=TARGET)


def test_child_processes_are_killed_before_the_result_is_returned(candidate: Path) -> None:
    pid_file = candidate.parent / "pid"
    assert shell(f"sleep 60 & echo $! > {pid_file}").check(candidate, shown_as=TARGET) is None
    pid = int(pid_file.read_text())
    eventually(lambda: not is_alive(pid), 20, "the child to exit")


def test_endless_output_is_limited_in_time_and_memory(candidate: Path) -> None:
    with pytest.raises(TimeoutError):
        shell("exec yes", timeout=0.3).check(candidate, shown_as=TARGET)


@pytest.mark.parametrize("excess", [0, 1])
def test_output_is_kept_up_to_its_limit(candidate: Path, excess: int) -> None:
    # A final alert is reported as the reason only if it is within the part of the output that is kept.
    alert = "[ALERT] end"
    filler = MAX_OUTPUT_BYTES - len(alert) - 1 + excess
    script = f"head -c {filler} /dev/zero | tr '\\0' x; echo; printf '%s' '{alert}'; exit 1"
    reason = shell(script).check(candidate, shown_as=TARGET)
    assert reason == ("end" if excess == 0 else "en")


def test_reason_is_truncated_and_made_printable(candidate: Path) -> None:
    reason = shell("printf '[ALERT] (12) : \\033[31m'; head -c 1000 /dev/zero | tr '\\0' x; exit 1").check(
        candidate, shown_as=TARGET
    )
    assert reason is not None
    assert reason.startswith("?[31mxx")
    assert len(reason) == MAX_REASON_LENGTH


def test_missing_command_is_named_in_the_error(candidate: Path) -> None:
    reason = Validator(("/no/such/haproxy", "{file}")).check(candidate, shown_as=TARGET)
    assert reason == (
        "cannot run the validation command /no/such/haproxy: No such file or directory "
        "(see --validate-command)"
    )


def test_failure_without_output_reports_the_exit_status(candidate: Path) -> None:
    assert shell("exit 3").check(candidate, shown_as=TARGET) == f"sh refused {TARGET} with status 3"


def test_no_descriptor_is_left_open(candidate: Path) -> None:
    shell("exit 0").check(candidate, shown_as=TARGET)
    before = len(list(Path("/proc/self/fd").iterdir()))
    for _ in range(3):
        shell("exit 0").check(candidate, shown_as=TARGET)
    assert len(list(Path("/proc/self/fd").iterdir())) == before


@pytest.mark.haproxy
@pytest.mark.parametrize(
    "content",
    [
        VALID + b"global\n    httpclient.ssl.ca-file /missing.pem\n",
        VALID + b'global\n    http"client".ssl.ca-file /missing.pem\n',
        VALID + b"    server b 127.4.0.1:3 ssl ca-file /missing.pem\n",
        VALID + b"    server b 127.4.0.1:3 ssl\n",
        VALID + b".if 0\n",
        VALID + b"    server b 127.4.0.1:3",
        b"maxconn 100\n" + VALID,
        b"",
    ],
)
def test_the_faster_check_rejects_what_haproxy_rejects(candidate: Path, content: bytes) -> None:
    candidate.write_bytes(content)
    reason = Validator().check(candidate, shown_as=TARGET)
    assert reason or b"ssl.ca-file" in content  # HAProxy 2.6 rejects that missing file, and 3.4 does not
    assert Validator(is_haproxy=True).check(candidate, shown_as=TARGET) == reason


@pytest.mark.haproxy
@pytest.mark.parametrize(("has_tls", "runs"), [(True, [True]), (False, [True, False])])
def test_the_system_cas_are_skipped_if_haproxy_can_do_that(candidate: Path, has_tls: bool, runs) -> None:
    binary, log = candidate.with_name("haproxy"), candidate.with_name("runs")
    without_tls = "" if has_tls else f'case "$*" in *{WITHOUT_SYSTEM_CAS.name}) exit 1; esac'
    binary.write_text(f'#!/bin/sh\necho "$*" >>{log}\n{without_tls}\nexec haproxy "$@"\n')
    binary.chmod(0o700)
    config = LbConfig(haproxy_binary=str(binary), master_socket=str(candidate.with_name("master")))
    assert validator_of(config).check(candidate, shown_as=TARGET) is None
    assert [WITHOUT_SYSTEM_CAS.name in line for line in log.read_text().splitlines()] == runs
