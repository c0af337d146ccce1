"""Tests `gossip-lb check` with a user-managed haproxy.cfg.

The check fails only for problems that a run would not fix, and errors have the user's line numbers.
"""

from pathlib import Path

import pytest

from lb.cli import run as gossip_lb
from lb.haproxy.config.managed_block import locate_line
from lb.haproxy.render.managed_block_renderer import ManagedBlockRenderer
from lb.haproxy.render.render_config import RenderConfig
from tests.integration.lb.check_harness import failures, haproxy
from tests.integration.lb.user_config_harness import OWN
from tests.support.real_haproxy import HOST, HAProxySite
from tests.unit.lb.render.sample_configs import ORDINARY, plan

pytestmark = [pytest.mark.haproxy, pytest.mark.usefixtures("agent_on_loopback")]


def check(site: HAProxySite, capsys: pytest.CaptureFixture[str], *more: str) -> tuple[int, list[str]]:
    sockets = ["--master-socket", str(site.sockets.master), "--admin-socket", str(site.sockets.admin)]
    code = gossip_lb(["check", "--config-path", str(site.config), *sockets, "--backend", "nodes", *more])
    return code, capsys.readouterr().out.splitlines()


def write(site: HAProxySite, text: str = OWN) -> Path:
    site.config.write_text(text.format(address=f"{HOST}:{site.port}"))
    return site.config


def test_missing_admin_socket_passes_if_the_first_reload_creates_it(
    site: HAProxySite, capsys: pytest.CaptureFixture[str], tmp_path: Path
) -> None:
    with haproxy(site, write(site)):
        code, lines = check(site, capsys)
        assert (code, failures(lines)) == (0, [])
        assert f"ok    the first reload will create haproxy's admin socket {site.sockets.admin}" in lines
        code, lines = check(site, capsys, "--admin-socket", str(tmp_path / "none" / "a.sock"))
        assert code == 1
        assert f"create the directory {tmp_path / 'none'}" in failures(lines)[0]


@pytest.mark.parametrize("has_marks", [False, True])
def test_error_has_the_line_number_in_the_user_config(
    site: HAProxySite, capsys: pytest.CaptureFixture[str], has_marks: bool
) -> None:
    path = write(site, f"{OWN}backend old\n    balance roundrobn\n")
    if has_marks:
        renderer = ManagedBlockRenderer(path.read_bytes(), ("nodes",), RenderConfig())
        path.write_bytes(renderer.render(plan("a", "b")))
    line = path.read_text().splitlines().index("    balance roundrobn") + 1
    assert any(f"{path}:{line}]" in failure for failure in failures(check(site, capsys)[1]))


def test_error_has_the_line_number_in_the_template(
    site: HAProxySite, capsys: pytest.CaptureFixture[str]
) -> None:
    theirs = write(site, OWN.replace("roundrobin", "roundrobn")).rename(site.directory / "theirs.cfg")
    _, lines = check(site, capsys, "--template", str(theirs), "--start-haproxy")
    assert any(f"{theirs}:13]" in failure for failure in failures(lines))


def test_generated_line_is_identified_by_its_text() -> None:
    content = ManagedBlockRenderer(ORDINARY.encode(), ("nodes",), RenderConfig()).render(plan("a"))
    numbers = {line: number for number, line in enumerate(content.decode().splitlines(), 1)}
    assert locate_line(numbers["# the end"], content, ORDINARY.encode()) == ORDINARY.count("\n")
    assert locate_line(numbers["    retries 3"], content, ORDINARY.encode()) == "retries 3"
    assert locate_line(numbers["# the end"], content, b"global\n") == numbers["# the end"]
    assert locate_line(9999, content, ORDINARY.encode()) == 9999


def test_several_backends_without_a_tag_are_reported(
    site: HAProxySite, capsys: pytest.CaptureFixture[str]
) -> None:
    write(site, f"{OWN}backend api\n    option httpchk GET /\n")
    code, lines = check(site, capsys, "--backend", "api", "--start-haproxy")
    assert code == 0
    at = lines.index("ok    backend api takes servers only from --service")
    told = " ".join(line.strip() for line in lines[at + 1 : at + 4])
    assert "start the agents of their hosts with --service" in told
    assert "--service api=PORT" in told
    (site.directory / "lb.toml").write_text('[lb]\nbackend_tag = "pool"\n')
    lines = check(
        site, capsys, "--backend", "api", "--start-haproxy", "--lb-config", f"{site.directory}/lb.toml"
    )[1]
    assert "      members without the tag pool go into nodes" in lines
    assert not [line for line in lines if line.startswith("WARN")]


def test_check_considers_all_files_of_a_config_directory(
    site: HAProxySite, capsys: pytest.CaptureFixture[str]
) -> None:
    folder = site.directory / "conf.d"
    folder.mkdir()
    head, backend = write(site).read_text().split("\nbackend nodes\n")
    first = site.config.rename(folder / "a.cfg")
    socket = f"global\n    stats socket {site.sockets.admin} level admin\n"
    first.write_text(head.replace("global\n", socket) + "\n")
    site.config = folder / "nodes.cfg"
    site.config.write_text(f"backend nodes\n{backend}")
    with haproxy(site, folder):
        code, lines = check(site, capsys)
        assert (code, failures(lines)) == (0, [])
        assert f"      haproxy also reads {first}, whose settings apply too" in lines
        site.config = folder / "new.cfg"  # a template's result, which is not there yet
        code, lines = check(site, capsys, "--template", str(folder / "nodes.cfg"))
        assert f"ok    haproxy reads {site.config}" in lines


def test_check_warns_about_ring_files_that_validation_renames(
    site: HAProxySite, capsys: pytest.CaptureFixture[str]
) -> None:
    write(site, f"{OWN}ring events\n    size 16384\n    backing-file {site.directory}/events\n")
    _, lines = check(site, capsys, "--start-haproxy")
    assert any(f"moves {site.directory}/events to {site.directory}/events.bak" in line for line in lines)
