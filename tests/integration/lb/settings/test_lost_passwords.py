"""However a protected site loses its settings, the password stays, or the operator gets a warning."""

import os
import shutil
from collections.abc import Callable
from pathlib import Path
from typing import NamedTuple

import pytest

from gossip.errors import ConfigError
from lb.daemon.startup import without_servers
from lb.haproxy.files.config_file import GOOD_NAME
from lb.haproxy.files.origin import FileOnDisk
from lb.haproxy.render.renderer import default_template
from lb.settings.lost_file import RECORD_NAME
from lb.site.advice import advise
from lb.site.load import prepare_site
from tests.integration.lb.run_harness import lb_config, prepare
from tests.support.certificates import issue
from tests.support.http_client import request
from tests.support.site import HTTP_PORT, Balancer, Site
from tests.support.waiting import TIMEOUT, accepts_connections, eventually

pytestmark = pytest.mark.haproxy

PUBLIC = '[lb.backend.web]\nsticky_cookie = "server"\n'
PROTECTED = f'{PUBLIC}basic_auth = "ann:sesame"\n'
VARIABLE = "GOSSIP_LB_BACKEND_WEB_BASIC_AUTH"
LOGGED = "the new configuration removes a password"
PRINTED = "warning: the new configuration removes the password of backend web from all paths"
SHOWN = "password required for: all paths"
ASKS, ADMITS = 401, 503  # the backend has no servers


def make_unreadable(path: Path) -> None:
    shutil.move(path, f"{path}.away")
    path.symlink_to(path.name)  # unlike a mode, a loop stops root too


def use_template_without_passwords(file: Path) -> None:
    template = file.with_name("old.j2")
    template.write_text(default_template().replace("backend.rules", "[]"))
    file.write_text(f'lb.template = "{template}"\n{PROTECTED}')


class Loss(NamedTuple):
    """What happens to lb.toml, and the status that a client gets after a reload and after a start."""

    damage: Callable[[Path], object]
    after_reload: int
    after_start: int
    is_named: bool = False  # by GOSSIP_LB_CONFIG


LOSSES = {
    "unreadable directory": Loss(lambda file: make_unreadable(file.parent), ASKS, ASKS),
    "unreadable file": Loss(make_unreadable, ASKS, ASKS),
    "missing": Loss(Path.unlink, ASKS, ASKS),
    "missing directory": Loss(lambda file: shutil.rmtree(file.parent), ASKS, ASKS),
    "invalid": Loss(lambda file: file.write_text(PROTECTED[:-2]), ASKS, ASKS),
    "wrong table": Loss(lambda file: file.write_text(PROTECTED.replace("backend", "backends")), ASKS, ASKS),
    "old template": Loss(use_template_without_passwords, ASKS, ASKS),
    "empty": Loss(lambda file: file.write_text(""), ADMITS, ADMITS),
    "on purpose": Loss(lambda file: file.write_text(PUBLIC), ADMITS, ADMITS),
    "fewer paths": Loss(lambda file: file.write_text(f'{PROTECTED}basic_auth_paths = "/a"'), ADMITS, ADMITS),
}
LOSSES |= {
    f"named, {name}": Loss(LOSSES[name].damage, ASKS, ASKS, is_named=True)
    for name in ("unreadable directory", "unreadable file", "missing", "invalid")
}


@pytest.fixture
def balancer(tmp_path_factory):
    with Site(tmp_path_factory.mktemp("site")) as site:
        yield site.new_balancer({"lb-config": None, "min-reload-interval": "100ms"})


def start(balancer: Balancer, settings: str, *, is_named: bool = False) -> Path:
    """Start with `settings` in a directory of their own, as in the image. Return their file."""
    file = balancer.folder / "lb/lb.toml"
    file.parent.mkdir()
    file.write_text(settings)
    balancer.env |= {
        "GOSSIP_SETTINGS_DIR": str(file.parent),
        "GOSSIP_LB_CONFIG": str(file) if is_named else "",
    }
    balancer.start("", None)
    eventually(lambda: "HAProxy runs the desired" in balancer.status(), TIMEOUT, balancer.status)
    eventually(balancer.config.with_name(GOOD_NAME).exists)
    return file


def visit(balancer: Balancer) -> int:
    eventually(lambda: accepts_connections(balancer.address, HTTP_PORT), TIMEOUT, balancer.log)
    return request((balancer.address, HTTP_PORT)).status


def output_of(balancer: Balancer, *command: str) -> str:
    done = balancer.command(*command)
    return " ".join((done.stdout + done.stderr).split())


def expect(balancer: Balancer, status: int, *, removals: int) -> None:
    eventually(lambda: visit(balancer) == status, TIMEOUT, balancer.log)
    eventually(lambda: balancer.log().count(LOGGED) == removals, TIMEOUT, balancer.log)
    assert "sesame" not in balancer.log()


@pytest.mark.parametrize("way_out", ["empty file", "deleted record"])
def test_a_lost_file_stops_a_start_until_the_operator_gives_it_up(balancer, way_out):
    file = start(balancer, PROTECTED)
    file.unlink()
    assert f"FAIL the settings can be read: cannot read {file}" in output_of(balancer, "check")
    balancer.kill_daemon()
    assert not balancer.try_start_daemon()
    record = balancer.config.with_name(RECORD_NAME)
    assert f"leave an empty file, or delete {record}" in balancer.log()
    expect(balancer, ASKS, removals=0)
    if way_out == "empty file":
        file.touch()
    else:
        record.unlink()
    assert balancer.try_start_daemon()
    expect(balancer, ADMITS, removals=1)


def test_a_site_needs_no_file_until_a_reload_has_read_one(balancer):
    file = balancer.folder / "lb/lb.toml"
    file.parent.mkdir()
    balancer.env |= {"GOSSIP_SETTINGS_DIR": str(file.parent)}
    balancer.start("", None)
    # If gossip-lb were killed before it has recorded its HAProxy, that process would outlive the test.
    eventually(lambda: "haproxy supervised" in balancer.log(), TIMEOUT, balancer.log)
    balancer.restart_daemon()
    expect(balancer, ADMITS, removals=0)
    file.write_text(PROTECTED)
    eventually(lambda: balancer.command("reload").returncode == 0, TIMEOUT, balancer.log)
    file.unlink()
    balancer.kill_daemon()
    assert not balancer.try_start_daemon()
    expect(balancer, ASKS, removals=0)


@pytest.mark.system
@pytest.mark.parametrize("loss", LOSSES.values(), ids=LOSSES)
def test_a_reload_and_a_reboot_keep_the_password_or_report_its_removal(balancer, loss):
    file = start(balancer, PROTECTED, is_named=loss.is_named)
    loss.damage(file)
    is_removed = loss.after_reload == ADMITS
    assert (PRINTED if is_removed else "reload rejected") in output_of(balancer, "reload")
    expect(balancer, loss.after_reload, removals=int(is_removed))
    if is_removed:
        file.write_text(PROTECTED)
        assert PRINTED not in output_of(balancer, "reload")
        loss.damage(file)
    eventually(lambda: SHOWN in balancer.status(), TIMEOUT, balancer.status)

    balancer.kill_daemon()
    balancer.kill_haproxy()
    assert balancer.try_start_daemon() is (loss.after_start == ADMITS)
    expect(balancer, loss.after_start, removals=(loss.after_reload, loss.after_start).count(ADMITS))


@pytest.mark.system
def test_an_empty_variable_removes_the_password_with_a_warning(balancer):
    balancer.env[VARIABLE] = "ann:sesame"
    start(balancer, PUBLIC)
    balancer.restart_daemon()
    expect(balancer, ASKS, removals=0)
    balancer.env[VARIABLE] = ""
    assert f"WARN {LOGGED}" in output_of(balancer, "check")
    balancer.restart_daemon()
    expect(balancer, ADMITS, removals=1)


def test_each_command_that_removes_the_password_says_so(balancer):
    file = start(balancer, PROTECTED)
    file.write_text(PUBLIC)
    removals = 0
    for command, status in (
        *(("reload", ADMITS), ("rollback", ASKS), ("rollback", ADMITS)),
        *(("rollback", ASKS), ("unfreeze", ADMITS)),
    ):
        assert (PRINTED in output_of(balancer, command)) is (status == ADMITS), command
        removals += status == ADMITS
        expect(balancer, status, removals=removals)
        assert (SHOWN in balancer.status()) is (status == ASKS)


def test_rollback_warns_only_if_it_restores_a_replaced_password(balancer):
    file = start(balancer, PROTECTED)
    for old, new, warns in (("server", "other", False), ("sesame", "rotated", True)):
        file.write_text(PROTECTED.replace(old, new))
        assert "password" not in output_of(balancer, "reload")
        assert ("restores an earlier password of backend web" in output_of(balancer, "rollback")) is warns
        assert "password" not in output_of(balancer, "unfreeze")


@pytest.mark.parametrize("is_named", [False, True])
def test_reload_from_a_deleted_and_restored_directory_advises_a_restart(balancer, is_named):
    file = start(balancer, PROTECTED, is_named=is_named)
    file.unlink()
    assert "restart the container" not in output_of(balancer, "reload")
    mounted = os.open(file.parent, os.O_RDONLY)  # like a mount, a descriptor keeps the deleted directory
    file.parent.rmdir()
    file.parent.symlink_to(f"/proc/{os.getpid()}/fd/{mounted}")
    output = output_of(balancer, "reload")
    os.close(mounted)
    assert "restart the container" in output


@pytest.mark.parametrize("stored_as", ["haproxy.cfg", GOOD_NAME])
@pytest.mark.parametrize("table", [{"basic_auth": "a:b"}, {"lines": ["http-request deny if { src ::1 }"]}])
def test_an_unreadable_directory_stops_a_start_that_would_open_a_backend(
    site, monkeypatch, caplog, table, stored_as
):
    config = lb_config(site, backend={"web": table})
    site.config.with_name(stored_as).write_bytes(
        without_servers(prepare_site(config, FileOnDisk(None, None)))
    )
    prepare(lb_config(site))
    assert (LOGGED in caplog.text) is ("basic_auth" in table)
    (site.directory / "loop").symlink_to("loop")
    monkeypatch.setenv("GOSSIP_SETTINGS_DIR", str(site.directory / "loop"))
    prepare(config)
    with pytest.raises(ConfigError, match="cannot read the settings in"):
        prepare(lb_config(site))


@pytest.mark.parametrize("is_correct", [False, True])
def test_an_unrouted_protected_path_and_a_redirect_without_a_certificate_get_advice(site, is_correct):
    folder = site.directory / "certificates"
    folder.mkdir()
    (folder / "site.pem").write_bytes(issue("shop.example.com" if is_correct else "other.example").combined)
    config = lb_config(
        site,
        routes={"/api": "web", "www.example.com": "https://shop.example.com"},
        backend={"web": {"basic_auth": "a:b", "basic_auth_paths": "/api/admin" if is_correct else "/admin"}},
        https={"certificates": str(folder)},
        acme_email="ops@shop.example.com",
        acme_directory="https://127.0.0.1:1/directory",
    )
    advice = "\n".join(each.what for each in advise(prepare_site(config, FileOnDisk(None, None))))
    assert ("does not protect" in advice) is not is_correct
    assert ("a redirect leads to shop.example.com" in advice) is not is_correct
