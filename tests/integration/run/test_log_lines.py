"""The parent's log lines."""

import json
import os

import pytest

from gossip.run.actions import log
from gossip.run.log_lines import LogWriter

STAMP = "1970-01-02T00:00:01.062Z"


@pytest.mark.parametrize(
    ("create", "level"), [(log.info, "info"), (log.warning, "warn"), (log.error, "error")]
)
def test_line_has_the_agents_formats(capfd, monkeypatch, create, level):
    monkeypatch.setattr("time.time", lambda: 86401.0625)
    writer = LogWriter("init", 1)
    writer.write(create("a b", code=3))
    assert capfd.readouterr().out == f'ts={STAMP} level={level} logger=init msg="a b" code=3\n'
    writer.is_json = True
    writer.write(create("a b", code=3))
    expected = {"ts": STAMP, "level": level, "logger": "init", "msg": "a b", "code": 3}
    assert json.loads(capfd.readouterr().out) == expected


def test_log_without_a_reader_neither_blocks_nor_raises():
    source, sink = os.pipe()
    writer, line = LogWriter("init", sink), log.info("x" * 1000)
    for _ in range(2000):
        writer.write(line)
    assert os.read(source, 2**21).count(b"\n") < 2000
    os.close(source)
    writer.write(line)
    os.close(sink)
