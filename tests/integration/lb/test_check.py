"""`gossip-lb check` prints one line for each prerequisite."""

import os
import socket

import pytest

from lb.cli import run as gossip_lb
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.process.validate import Validator
from lb.haproxy.render.renderer import default_template
from lb.settings.loader import load_lb_config
from tests.integration.lb.check_harness import failures, haproxy
from tests.support.real_haproxy import HOST, HAProxySite, free_port

pytestmark = [pytest.mark.haproxy, pytest.mark.usefixtures("agent_on_loopback")]


def check_command(site: HAProxySite, *more: str) -> list[str]:
    sockets = ["--master-socket", str(site.sockets.master), "--admin-socket", str(site.sockets.admin)]
    where = ["--listen", f"{HOST}:{site.port}", "--stats-bind", ""]
    return ["check", "--config-path", str(site.config), *where, *sockets, *more]


def check(site: HAProxySite, capsys: pytest.CaptureFixture[str], *more: str) -> tuple[int, list[str]]:
    code = gossip_lb(check_command(site, *more))
    return code, capsys.readouterr().out.splitlines()


def test_check_passes_before_haproxy_is_started(
    site: HAProxySite, capsys: pytest.CaptureFixture[str]
) -> None:
    code, lines = check(site, capsys, "--start-haproxy")
    assert (code, failures(lines)) == (0, [])
    assert lines[0] == "ok    haproxy is installed"
    assert any(
        line.startswith("WARN  no HTTP check in backend web: in [lb.backend.NAME], set health_check to")
        for line in lines
    )
    assert "WARN" not in " ".join(check(site, capsys, "--start-haproxy", "--health-check", "GET /health")[1])
    assert f"ok    {site.config} does not exist yet" in lines
    assert not site.config.exists()


def test_check_fails_if_haproxy_is_not_running(site: HAProxySite, capsys: pytest.CaptureFixture[str]) -> None:
    code, lines = check(site, capsys)
    assert code == 1
    [problem] = failures(lines)
    assert problem.startswith("haproxy's master answers: cannot ask haproxy")
    assert "no such socket" in problem


def test_directory_that_does_not_exist_is_reported(
    site: HAProxySite, capsys: pytest.CaptureFixture[str]
) -> None:
    code, lines = check(site, capsys, "--config-path", "/no/such/haproxy.cfg", "--start-haproxy")
    assert code == 1
    assert failures(lines)[0].startswith("files can be replaced in /no/such: cannot write")


def test_missing_haproxy_is_reported(site: HAProxySite, capsys: pytest.CaptureFixture[str]) -> None:
    code, lines = check(site, capsys, "--start-haproxy", "--haproxy-binary", "haproxie")
    assert code == 1
    assert failures(lines) == [
        "haproxie is installed: program not found (run 'apt-get install haproxy', or set --haproxy-binary)"
    ]


def test_port_that_is_taken_is_reported(site: HAProxySite, capsys: pytest.CaptureFixture[str]) -> None:
    with socket.socket() as taken:
        taken.bind((HOST, site.port))
        taken.listen()
        code, lines = check(site, capsys, "--start-haproxy")
    assert code == 1
    where = f"{HOST}:{site.port}"
    assert failures(lines) == [
        f"haproxy can listen on the configured addresses: cannot listen on {where}: address already in use"
    ]


def test_run_directory_that_is_missing_is_reported(
    site: HAProxySite, capsys: pytest.CaptureFixture[str]
) -> None:
    code, lines = check(site, capsys, "--start-haproxy", "--master-socket", "/no/such/m.sock")
    assert code == 1
    assert failures(lines) == [
        "sockets and state can be created in /no/such: haproxy cannot create its socket: "
        "create the directory /no/such"
    ]


def test_run_directory_without_permission_is_reported(
    site: HAProxySite, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    run = site.directory / "run"
    run.mkdir()
    real_access = os.access  # root may write anywhere
    monkeypatch.setattr(os, "access", lambda path, mode: path != run and real_access(path, mode))
    code, lines = check(site, capsys, "--start-haproxy", "--admin-socket", str(run / "a.sock"))
    assert code == 1
    [problem] = failures(lines)
    assert problem.startswith(f"sockets and state can be created in {run}: permission denied")


@pytest.mark.parametrize(
    ("template", "words"),
    [("{{ nonsense }}", "is undefined"), (default_template() + "{{ backends[0].servers | length }}", "line")],
)
def test_template_that_does_not_work_is_reported(
    site: HAProxySite, capsys: pytest.CaptureFixture[str], template: str, words: str
) -> None:
    path = site.directory / "t.j2"
    path.write_text(template)
    code, lines = check(site, capsys, "--start-haproxy", "--template", str(path))
    assert code == 1
    [problem] = failures(lines)
    assert problem.startswith("the template renders")
    assert words in problem


def test_backend_tag_is_used(site: HAProxySite, capsys: pytest.CaptureFixture[str]) -> None:
    config = site.directory / "lb.toml"
    config.write_text('[lb]\nbackend_tag = "pool"\n')
    assert check(site, capsys, "--start-haproxy", "--lb-config", str(config))[0] == 0


FOREIGN = "global\n    user www-data\n    daemon\ndefaults\n    timeout client 9s\nfrontend f\n    bind :80\n"


def test_check_lists_what_take_over_would_drop(site: HAProxySite, capsys: pytest.CaptureFixture[str]) -> None:
    site.config.write_text(FOREIGN)
    code, lines = check(site, capsys, "--start-haproxy")
    assert code == 1
    assert failures(lines)[0].startswith(f"{site.config} is generated by gossip-lb: cannot use {site.config}")
    notes = [line.strip() for line in lines if line.startswith("      ")]
    assert notes == [
        "--take-over keeps 2 lines of the global and defaults sections",
        "--take-over drops line 3: daemon "
        "(HAProxy stays in the foreground, or it would outlive its supervisor)",
        "--take-over drops frontend f, 1 line (write it into a template of your own: --template)",
    ]
    code, lines = check(site, capsys, "--start-haproxy", "--take-over")
    assert (code, failures(lines)) == (0, [])
    assert site.config.read_text() == FOREIGN
    assert list(site.directory.glob("*.bak-*")) == []


@pytest.mark.parametrize(
    ("policy", "fate"),
    [
        ("restore", "the generated version will be restored"),
        ("hold", "updates will stop to preserve the edit"),
    ],
)
def test_check_passes_on_an_edited_config_and_reports_the_consequence(
    site: HAProxySite, capsys: pytest.CaptureFixture[str], policy: str, fate: str
) -> None:
    site.config.write_bytes(site.content({}) + b"# edited\n")
    code, lines = check(site, capsys, "--start-haproxy", "--on-foreign-edit", policy)
    assert code == 0
    assert any(fate in line for line in lines)


def test_check_queries_a_running_haproxy(site: HAProxySite, capsys: pytest.CaptureFixture[str]) -> None:
    site.config.write_bytes(site.content({}))
    site.haproxy.reset_state_file()
    with haproxy(site, site.config):
        code, lines = check(site, capsys)
    assert (code, failures(lines)) == (0, [])
    assert f"ok    haproxy reads {site.config}" in lines


def test_haproxy_that_reads_another_file_is_reported(
    site: HAProxySite, capsys: pytest.CaptureFixture[str]
) -> None:
    other = site.directory / "other.cfg"
    other.write_bytes(site.content({}))
    site.haproxy.reset_state_file()
    with haproxy(site, other):
        code, lines = check(site, capsys, "--listen", f"{HOST}:{free_port()}")
    assert code == 1
    problem = f"haproxy reads {site.config}: it reads {other} (see --config-path and --master-socket)"
    assert problem in failures(lines)


def test_check_reports_that_gossip_lb_is_already_running(
    site: HAProxySite, capsys: pytest.CaptureFixture[str]
) -> None:
    site.config.write_bytes(site.content({}))
    file = ConfigFile(load_lb_config({"config_path": str(site.config)}, None, {}).target, Validator())
    file.open()
    try:
        code, lines = check(site, capsys, "--start-haproxy")
    finally:
        file.close()
    assert (code, failures(lines)) == (0, [])
    assert f"ok    gossip-lb is already running here (process {os.getpid()})" in lines


def test_wrong_configuration_of_a_check_is_exit_2(
    site: HAProxySite, capsys: pytest.CaptureFixture[str]
) -> None:
    assert gossip_lb(check_command(site, "--backend", "a/b")) == 2
    assert capsys.readouterr().err.startswith("gossip-lb: backend 'a/b'")


@pytest.mark.parametrize("network", ["10.0.0.1/32", "2001:db8::1/128"])
def test_a_single_address_is_a_network_too(
    site: HAProxySite, network: str, capsys: pytest.CaptureFixture[str]
) -> None:
    _, lines = check(site, capsys, "--start-haproxy", "--allow-network", network)
    assert "ok    the template renders, and members affect only its server lines" in lines


@pytest.mark.parametrize(
    ("routes", "hidden"),
    [
        ("*=web /api=api a.example.com=web", ["/api does not apply to a.example.com"]),
        ("/api/v1=api *.example.com/api=web", ["/api/v1 does not apply to *.example.com"]),
        (
            "*.example.com/api=api a.example.com=web b.test=web",
            ["*.example.com/api does not apply to a.example.com"],
        ),
        ("/api=api a.example.com=web a.example.com/api=web", []),
        ("/api=api a.example.com=api b.example.com/ap=web", []),
        ("*=api a.example.com=web", []),
    ],
)
def test_check_warns_about_a_path_route_that_a_host_route_hides(site, capsys, routes, hidden):
    _, lines = check(site, capsys, "--start-haproxy", *(f"--route={route}" for route in routes.split()))
    assert failures(lines) == []
    prefix = "WARN  the route "
    assert [line.removeprefix(prefix).split(":")[0] for line in lines if line.startswith(prefix)] == hidden
