"""`make fuzz` does not pass without fuzzing."""

import pytest

from tests.fuzz import __main__ as command

pytestmark = pytest.mark.system


def test_fuzzer_that_cannot_start_fails_the_run(tmp_path, monkeypatch, capsys):
    (tmp_path / "atheris.py").write_text("raise ImportError('not for this Python')")
    monkeypatch.setenv("PYTHONPATH", str(tmp_path))
    monkeypatch.setattr(command, "FOLDER", tmp_path)
    name = next(iter(command.TARGETS))
    assert command.main([name]) == 1
    assert f"{name}/log" in capsys.readouterr().out
    assert "not for this Python" in (tmp_path / name / "log").read_text()
