"""`gossip-lb check` reports the warnings of a start, and the settings files that it cannot read."""

import os

import pytest

from lb.cli import run as gossip_lb
from tests.integration.lb.check_harness import failures
from tests.support.real_haproxy import HOST, HAProxySite

pytestmark = [pytest.mark.haproxy, pytest.mark.usefixtures("agent_on_loopback")]


def warnings(site: HAProxySite, capsys: pytest.CaptureFixture[str]) -> list[str]:
    sockets = [f"--master-socket={site.sockets.master}", f"--admin-socket={site.sockets.admin}"]
    where = [f"--config-path={site.config}", f"--listen={HOST}:{site.port}", "--stats-bind="]
    assert gossip_lb(["check", "--start-haproxy", "--health-check=/", *where, *sockets]) == 0
    return [line for line in capsys.readouterr().out.splitlines() if line.startswith("WARN")]


@pytest.mark.parametrize(
    ("name", "value", "warning"),
    [
        ("GOSSIP_LB_COLOUR", "red", "GOSSIP_LB_COLOUR sets nothing"),
        ("GOSSIP_COLOUR", "red", "GOSSIP_COLOUR sets nothing"),
        ("GOSSIP_REJOIN", "yes", "rejoin_after_leave has no effect"),
        ("GOSSIP_DOCKER", "yes", "containers not announced"),
        ("GOSSIP_BIND", "0.0.0.0:0", "gossip is not encrypted"),
        ("GOSSIP_RPC_ADDR", "0.0.0.0:0", "rpc is open to other machines"),
    ],
)
def test_warning_about_a_setting_is_reported_once(site, capsys, monkeypatch, name, value, warning) -> None:
    assert warnings(site, capsys) == []
    monkeypatch.setenv(name, value)
    assert [warning in line for line in warnings(site, capsys)].count(True) == 1


def test_key_silences_the_warning_about_encryption(site, capsys, monkeypatch) -> None:
    monkeypatch.setenv("GOSSIP_BIND", "0.0.0.0:0")
    monkeypatch.setenv("GOSSIP_ENCRYPT_KEY", "A" * 32)
    assert not [line for line in warnings(site, capsys) if "not encrypted" in line]


@pytest.mark.parametrize(
    ("name", "warning"),
    [
        (".lb.drains", "cannot read the drained servers"),
        (".lb.members", "cannot read the members of the last run"),
        (".lb.worker", "cannot read the worker record"),
    ],
)
def test_damaged_state_file_is_reported(site, capsys, name, warning) -> None:
    (site.directory / name).write_text("{")
    assert warnings(site, capsys) == [f"WARN  {warning}"]


def test_frontend_lines_that_a_start_would_remove_are_reported(site, capsys) -> None:
    site.config.write_bytes(site.content({}))
    site.port += 1
    assert "WARN  clients lose what another template, or other settings, gave them" in warnings(site, capsys)


def test_each_unreadable_settings_file_fails_the_check(tmp_path, capsys, monkeypatch) -> None:
    files = [tmp_path / "lb.env", tmp_path / "lb.toml"]
    for file in files:
        file.touch(0)
    if os.geteuid() == 0:  # root may read every file
        monkeypatch.setattr("os.access", lambda *_: False)
    monkeypatch.setenv("GOSSIP_SETTINGS_DIR", str(tmp_path))
    assert gossip_lb(["check"]) == 1
    problems = failures(capsys.readouterr().out.splitlines())
    assert [problem.split(": ")[1] for problem in problems] == [f"cannot read {file}" for file in files]
