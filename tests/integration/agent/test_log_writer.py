"""Log lines are written in a separate thread, so a stalled reader only causes dropped lines."""

import fcntl
import io
import os
import re
import signal
import socket
import subprocess
import sys
from pathlib import Path

import pytest

from gossip.ipc.client import Client
from gossip.serving.log import writer as log_writer
from gossip.serving.log.writer import MAX_QUEUED_BYTES, LineWriter
from tests.support.agents import free_block
from tests.support.waiting import TIMEOUT, eventually

F_SETPIPE_SZ = 1031
SMALL_PIPE = 4096


@pytest.fixture
def pipe():
    """The read and write descriptors of a pipe with a small capacity."""
    reading, writing = os.pipe()
    fcntl.fcntl(writing, F_SETPIPE_SZ, SMALL_PIPE)
    yield reading, writing
    for fd in (reading, writing):
        os.close(fd)


def report(lines):
    return f"dropped {lines}"


def writer_to(fd):
    # A descriptor of its own: the thread of a writer that a test leaves stalled would otherwise go on writing
    # to whatever file of a later test is given the same number.
    return LineWriter(os.fdopen(os.dup(fd), "w", closefd=False), report)


def read_until(fd, last):
    data = b""
    while last not in data:
        data += os.read(fd, 65536)
    return data.decode().splitlines()


def test_line_that_overfills_a_socket_is_completed_before_the_next_line():
    lines = ["first", "x" * 500_000, "last"]
    ours, theirs = socket.socketpair()
    with ours, theirs, ours.makefile("w") as stream, theirs.makefile() as reader:
        writer = LineWriter(stream, str)
        for line in lines:
            writer.put(line)
        assert [reader.readline().rstrip() for _ in lines] == lines
        writer.close()


def test_lines_arrive_in_order(pipe):
    reading, writing = pipe
    writer = writer_to(writing)
    for number in range(500):
        writer.put(f"line {number}")
    assert read_until(reading, b"line 499\n") == [f"line {number}" for number in range(500)]
    writer.close()
    assert writer.dropped == 0


def test_stalled_reader_loses_lines_and_gets_their_count(pipe):
    reading, writing = pipe
    os.write(writing, b"f" * (SMALL_PIPE - 1) + b"\n")  # full: the first chunk is not written, and counts
    writer = writer_to(writing)
    line = "x" * 1023
    fitting = MAX_QUEUED_BYTES // 1024
    for _ in range(fitting):
        writer.put(line)
    assert writer.dropped == 0  # at the limit
    for _ in range(3):
        writer.put(line)  # and above
    assert writer.dropped == 3
    lines = read_until(reading, b"dropped 3\n")
    assert lines.count("dropped 3") == 1
    while len(lines) < fitting + 2:
        lines += read_until(reading, b"\n")
    writer.put("after")
    lines += read_until(reading, b"after\n")
    assert lines[-1] == "after"
    assert lines.count("dropped 3") == 1
    writer.close()


def test_close_waits_a_limited_time_for_a_stalled_reader(pipe, monkeypatch):
    monkeypatch.setattr(log_writer, "FLUSH_TIMEOUT", 0.05)
    _, writing = pipe
    writer = writer_to(writing)
    for _ in range(100):
        writer.put("x" * 1000)
    writer.close()  # nothing reads the pipe, so only the timeout can end this
    writer.put("late")
    assert writer.dropped == 1


def test_close_waits_until_everything_is_written(pipe):
    reading, writing = pipe
    writer = writer_to(writing)
    for _ in range(3):
        writer.put("x")
    writer.close()
    assert os.read(reading, 100) == b"x\n" * 3


def test_non_blocking_pipe_loses_nothing(pipe):
    reading, writing = pipe
    os.set_blocking(writing, False)
    writer = writer_to(writing)
    for number in range(2000):
        writer.put(f"line {number}")
    assert len(read_until(reading, b"line 1999\n")) == 2000
    writer.close()


def test_unwritable_lines_are_counted(pipe):
    with Path("/dev/full").open("w") as full:
        writer = LineWriter(full, report)
        writer.put("lost")
        writer.close()
    assert writer.dropped == 1


@pytest.mark.parametrize("stream", [None, io.StringIO()])
def test_stream_without_a_descriptor_works(stream):
    writer = LineWriter(stream, report)
    writer.put("line \udcff")
    writer.close()
    assert stream is None or stream.getvalue() == "line \\udcff\n"


# --- the agent as a process -------------------------------------------------------------------------------


@pytest.fixture
def stalled():
    """An agent whose stderr is not read: its process, its host, and the pipe's read end."""
    host = f"{free_block()}.1"
    reading, writing = os.pipe()
    fcntl.fcntl(writing, F_SETPIPE_SZ, SMALL_PIPE)
    command = ["agent", "--node=a", f"--bind={host}", f"--rpc-addr={host}:7373", "--log-level=debug"]
    process = subprocess.Popen([sys.executable, "-m", "gossip", *command], stderr=writing)
    os.close(writing)
    try:
        eventually(lambda: responds(host), 20, "the agent to answer")
        yield process, host, reading
    finally:
        process.kill()
        process.wait(TIMEOUT)
        os.close(reading)


def responds(host):
    try:
        with Client(f"{host}:7373") as client:
            return client.members()[0].name == "a"
    except Exception:
        return False


def send_garbage_from(host, many):
    """Send garbage from `many` hosts, which causes one log line per host."""
    block = free_block()
    for number in range(many):
        with socket.socket(type=socket.SOCK_DGRAM) as sock:
            sock.bind((f"{block}.{number + 1}", 0))
            sock.sendto(b"\xff", (host, 7946))
    with Client(f"{host}:7373") as client:
        eventually(lambda: client.stats()["refused"]["messages"] == str(many), 10, "the agent to read it all")


@pytest.mark.system
def test_agent_with_an_unread_log_responds_and_leaves(stalled):
    process, host, _ = stalled
    send_garbage_from(host, 100)
    with Client(f"{host}:7373") as client:
        for _ in range(10):
            assert client.stats()["log"]["dropped_lines"] == "0"
    process.send_signal(signal.SIGTERM)
    assert process.wait(TIMEOUT) == 0


def test_agent_with_an_unread_log_keeps_the_lines_that_fit(stalled):
    process, host, reading = stalled
    send_garbage_from(host, 100)
    assert responds(host)
    process.send_signal(signal.SIGTERM)
    data = b""
    while chunk := os.read(reading, 65536):
        data += chunk
    assert process.wait(TIMEOUT) == 0
    assert len(re.findall(rb"peer violated the protocol", data)) == 100
    assert b"leaving gracefully" in data
