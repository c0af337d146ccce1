"""The findings that `gossip-lb check` prints, and that stop a start or a reload."""

import os
import socket
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
from msgspec.structs import replace

from gossip.errors import ConfigError
from lb.haproxy.config.includes import FileSet, IncludedFile
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.takeover.import_settings import Carried
from lb.site.host_facts import validator_of
from lb.site.verify import (
    Candidate,
    Check,
    Finding,
    carried_lines_validator,
    require,
    verify,
)
from tests.integration.lb.site.site_harness import (
    ADMIN,
    AUTHORITY,
    OWN,
    SHOP,
    SKIP_SYSTEM_CAS,
    plan_of,
    rendered,
)
from tests.support.certificates import issue
from tests.support.real_haproxy import HOST

NOBODY = 65534
QUICK = f'haproxy.global_lines = ["{SKIP_SYSTEM_CAS}"]\n'
ACCEPTED = "haproxy accepts the generated configuration"
NO_ACCOUNT = Finding("no ACME account was found, so ACME challenges go to the backends")


def candidate_of(site, running: bytes | None = None) -> Candidate:
    return Candidate(
        site, ConfigFile(site.settings.target, validator_of(site.settings)), rendered(site), running
    )


def findings(site, check: Check) -> list[Finding]:
    return list(verify(candidate_of(site), [check]))


def test_candidate_has_sample_servers_unless_the_operators_lines_may_name_the_real_ones(host):
    generated, own = host.generated(), host.in_place()
    assert b"server check-0-0 " in generated.render_candidate(plan_of(generated, 8000))
    assert b"server check-0-0 " in own.render_candidate(None)
    assert own.render_candidate(plan_of(own, 8000)) == rendered(own, 8000)


def test_only_the_requested_checks_run(host):
    assert list(verify(candidate_of(host.generated(host.https(), start_haproxy=True)), [])) == []
    missing = host.in_place(admin_socket=f"{host.directory}/none/a")
    assert findings(missing, Check.CERTIFICATES) == []


@pytest.mark.haproxy
def test_accepted_configuration_comes_with_haproxys_warnings_and_a_note_on_rings(host):
    ring = IncludedFile(host.directory / "ring.cfg", b"ring logs\n    backing-file /none/logs\n")
    site = replace(host.in_place(own=OWN.replace("timeout client 30s", "")), files=FileSet(below=(ring,)))
    (finding,) = findings(site, Check.SYNTAX)
    assert (finding.what, finding.problem) == (ACCEPTED, "")
    assert finding.notes[0].startswith("haproxy warns: ")
    assert "missing timeouts" in finding.notes[0]
    assert "moves /none/logs to /none/logs.bak" in finding.notes[-1]


@pytest.mark.haproxy
def test_state_file_that_does_not_exist_yet_causes_no_warning(host):
    assert findings(host.generated(QUICK), Check.SYNTAX) == [Finding(ACCEPTED)]


def test_existing_state_file_is_validated_with_the_configuration(host):
    state = host.write("state", "1\n")
    site = host.generated(state_file=state, validate_command=("grep", "-qF", state, "{file}"))
    assert findings(site, Check.SYNTAX) == [Finding(ACCEPTED)]


@pytest.mark.haproxy
def test_rejected_line_in_the_settings_blames_the_settings(host):
    (finding,) = findings(host.generated(f'{QUICK}backend.web.lines = ["mistyped on"]'), Check.SYNTAX)
    assert finding.problem.startswith("cannot use the settings: ")
    assert "mistyped" in finding.problem


@pytest.mark.haproxy
def test_rejected_line_in_the_operators_file_has_that_files_name_and_line_number(host):
    own = f"{OWN}    mistyped on\n"
    (finding,) = findings(host.from_plain_template(own=own), Check.SYNTAX)
    assert f"{host.directory}/own.cfg:{len(own.splitlines())}" in finding.problem


def test_validation_that_times_out_does_not_blame_a_line_of_the_operators_file(host):
    command = ("sh", "-c", "exec sleep 600", "{file}")
    site = host.from_plain_template('validate_timeout = "10ms"', validate_command=command)
    (finding,) = findings(site, Check.SYNTAX)
    assert finding.problem.startswith("cannot use the template: ")


@pytest.mark.haproxy
@pytest.mark.parametrize(("line", "is_valid"), [("maxconn 77", True), ("mistyped on", False)])
def test_carried_lines_are_validated_by_haproxy(host, line, is_valid):
    settings = host.settings(QUICK)
    find_error = carried_lines_validator(ConfigFile(settings.target, validator_of(settings)), settings)
    error = find_error(Carried(global_lines=(line,)))
    assert error == "" if is_valid else "mistyped" in error


@pytest.fixture
def busy_address() -> Iterator[str]:
    with socket.create_server((HOST, 0)) as other:
        yield f"{HOST}:{other.getsockname()[1]}"


def test_busy_port_is_an_error_unless_haproxy_has_it_already(host, busy_address):
    site = host.generated(listen=(busy_address,))
    require(candidate_of(site, running=rendered(site)), [Check.PORTS])
    with pytest.raises(ConfigError, match=f"^cannot listen on {busy_address}: "):
        require(candidate_of(site), [Check.PORTS])


@pytest.mark.haproxy
@pytest.mark.needs("netns")
def test_ports_are_not_checked_for_an_haproxy_in_another_network_namespace(host, busy_address):
    site = host.generated(listen=(busy_address,))
    with host.haproxy(prefix=("unshare", "--net")):
        assert findings(site, Check.PORTS) == []


@pytest.mark.parametrize(
    ("mode", "start_haproxy", "missing"),
    [("generated", True, "ma"), ("generated", False, ""), ("in_place", False, "a")],
)
def test_directory_must_exist_for_each_socket_that_gossip_lb_makes_haproxy_create(
    host, mode, start_haproxy, missing
):
    sockets = {"master_socket": f"{host.directory}/m/s", "admin_socket": f"{host.directory}/a/s"}
    site = getattr(host, mode)(start_haproxy=start_haproxy, **sockets)
    assert [finding.problem for finding in findings(site, Check.SOCKET_DIRECTORIES)] == [
        f"haproxy cannot create its socket: create the directory {host.directory / name}" for name in missing
    ]
    for name in missing:
        (host.directory / name).mkdir()
    assert findings(site, Check.SOCKET_DIRECTORIES) == []


@contextmanager
def without_root() -> Iterator[None]:
    """Let access(2), which uses the real user ID, answer for an ordinary user."""
    user = os.getuid()
    os.setresuid(user or NOBODY, -1, -1)
    try:
        yield
    finally:
        os.setresuid(user, -1, -1)


@pytest.mark.parametrize(
    ("mode", "problem"),
    [(0o777, ""), (0o555, "permission denied"), (0o666, "permission denied"), (None, "no such directory")],
)
def test_directory_of_the_state_file_must_be_writable(host, mode, problem):
    with TemporaryDirectory() as top:  # other users cannot enter pytest's directories
        Path(top).chmod(0o755)
        directory = Path(top, "state")
        candidate = candidate_of(host.in_place(state_file=f"{directory}/servers"))
        if mode is not None:
            directory.mkdir()
            directory.chmod(mode)
        with without_root():
            (finding,) = verify(candidate, [Check.PERMISSIONS])
    assert finding.what == f"sockets and state can be created in {directory}"
    assert finding.problem.partition(" (")[0] == problem


@pytest.mark.parametrize("start_haproxy", [True, False])
def test_socket_directory_must_be_writable_only_if_gossip_lb_starts_haproxy(host, start_haproxy):
    run = host.directory / "run"
    run.mkdir()
    site = host.in_place(start_haproxy=start_haproxy, master_socket=f"{run}/m", admin_socket=f"{run}/a")
    checked = [run, host.directory] if start_haproxy else [host.directory]
    assert findings(site, Check.PERMISSIONS) == [
        Finding(f"sockets and state can be created in {directory}") for directory in checked
    ]


def test_site_without_a_certificate_gets_one_warning(host):
    certs = host.directory / "certs"
    assert findings(host.generated(host.https(), routes={SHOP: "web"}), Check.CERTIFICATES) == [
        Finding(
            f"{certs} has no certificate yet, so only HTTP is served",
            notes=(f"not used: {certs}: the directory does not exist",),
            is_warning=True,
        ),
        NO_ACCOUNT,
    ]


@pytest.mark.parametrize("routed", [SHOP, ADMIN])
def test_certificates_are_listed_with_the_routed_hosts_that_they_do_not_cover(host, routed):
    source = host.write("certs/shop.pem", issue(SHOP).combined)
    uncovered = [Finding(f"no certificate covers {ADMIN}", is_warning=True)] if routed == ADMIN else []
    assert findings(host.generated(host.https(), routes={routed: "web"}), Check.CERTIFICATES) == [
        Finding(f"certificates are served from {host.directory}/certs", notes=(f"{source}: {SHOP}",)),
        *uncovered,
        NO_ACCOUNT,
    ]


def test_expired_certificate_and_second_account_are_warnings(host):
    source = host.write("certs/shop.pem", issue(SHOP, days=(-9, -1)).combined)
    for name in "ab":
        host.write(f"certs/accounts/ca/{name}/keys/{name}.key", issue().key)
    site = host.generated(host.https())
    _, expired, accounts, answered = findings(site, Check.CERTIFICATES)
    assert expired.what.startswith(f"{source}: ")
    assert accounts.what.startswith("there are 2 ACME accounts")
    assert [expired.is_warning, accounts.is_warning] == [True, True]
    assert answered.what.endswith(f"the account with the thumbprint {site.certificates.thumbprint}")


@pytest.mark.parametrize("has_public_host", [True, False])
def test_automatic_certificates_cover_only_public_host_names(host, has_public_host):
    routes = {"localhost": "web", **({SHOP: "web"} if has_public_host else {})}
    ordered = [
        Finding(f"certificates are ordered from {AUTHORITY}", notes=(SHOP,)),
        Finding("no certificate covers localhost", is_warning=True),
    ]
    nothing = Finding(
        f"{host.directory}/.lb.acme has no certificate yet, so only HTTP is served", is_warning=True
    )
    site = host.generated(acme_email="ops@example.com", routes=routes)
    assert findings(site, Check.CERTIFICATES) == (ordered if has_public_host else [nothing])
