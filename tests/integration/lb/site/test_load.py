"""What `prepare_site` makes of the settings, the operator's haproxy.cfg and HAProxy's other files."""

import tempfile
from pathlib import Path

import pytest
from msgspec.structs import replace

from gossip.agent.config.settings import AgentConfig
from gossip.errors import ConfigError
from gossip.serf.members import MemberStatus
from lb.certificates.service import CertificateService
from lb.haproxy.config.includes import FileSet, IncludedFile
from lb.haproxy.config.parser import DIGEST_VARIABLE, MANAGED_BLOCK_DIGEST_VARIABLE
from lb.haproxy.takeover.import_settings import Carried
from lb.policy.plan import MemberFact, plan_members
from lb.site.load import find_files, prepare_site, previewed_site
from tests.integration.lb.certificates.harness import scan_after_restart
from tests.integration.lb.site.site_harness import ADMIN, NOTHING, OWN, SHOP, on_disk, rendered
from tests.support.certificates import issue
from tests.support.real_haproxy import HOST


def site_with_files(host, above: str = "", below: str = "", variables=None):
    """Return a site that was loaded while HAProxy ran with two other files."""
    parts = (
        (IncludedFile(Path(host.write(name, text)), text.encode()),)
        for name, text in (("above.cfg", above), ("below.cfg", below))
    )
    return replace(host.in_place(), files=FileSet(*parts, variables=variables))


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ('listen = [":80"]', "--listen has no effect on {}: write it into that file, and leave out the flag"),
        (
            'health_check_interval = "1s"',
            "health_check_interval has no effect on {}: write it into that file, and leave out the setting",
        ),
        ('acme_email = "ops@example.com"', "acme_email has no effect on {}: remove the setting"),
        ('https.certificates = "/none"', "[lb.https] has no effect on {}: write the bind line"),
        ('backend.web.balance = "first"', "[lb.backend.web] has no effect on {}, except for"),
    ],
)
def test_setting_that_contradicts_the_operators_file_is_rejected(host, text, error):
    for load, path in ((host.in_place, host.config), (host.from_plain_template, host.directory / "own.cfg")):
        with pytest.raises(ConfigError) as raised:
            load(text)
        assert str(raised.value).startswith(error.format(path))


def test_members_stay_when_the_server_lines_of_a_template_begin_to_differ_in_transport(host):
    def planned(site, *numbers):
        tags = {"role": "backend", "port": "80"}
        facts = [MemberFact(f"m{n}", MemberStatus.ALIVE, f"10.0.0.{n}", tags) for n in numbers]
        return plan_members(facts, site.plan).plan

    before = host.from_plain_template()
    found = on_disk(before.renderer.render(planned(before, 1)))
    host.write("own.cfg", f"{OWN}    server a 10.0.1.1:80\n    server b 10.0.1.2:80 send-proxy\n")
    after = prepare_site(before.settings, found)
    assert [server.name for server in planned(after, 1, 2).servers] == ["m1"]


def test_missing_backend_names_the_operators_file(host):
    with pytest.raises(ConfigError, match=r"^cannot add servers to .*haproxy\.cfg: .*app"):
        host.in_place(backends=("app",))


@pytest.mark.parametrize(
    ("text", "unused"),
    [
        ("backend.web.eject = true\nhaproxy.retry_non_idempotent = true", []),
        (
            'stats_auth = "a:b"\nhaproxy.timeout_client = "9s"',
            ["timeout_client in [lb.haproxy]", "stats_auth"],
        ),
    ],
)
def test_harmless_setting_that_the_operators_file_ignores_gets_a_warning(host, text, unused):
    expected = [f"{setting} has no effect on {host.config}: write it into that file" for setting in unused]
    assert list(host.in_place(text).warnings) == expected


def test_file_from_a_plain_template_counts_as_generated_and_a_file_in_place_does_not(host):
    assert on_disk(rendered(host.in_place())).user_content
    assert on_disk(rendered(host.from_plain_template())).generated_content


def test_operators_default_weight_applies_unless_there_is_a_weight_tag(host):
    assert b" weight " not in rendered(host.in_place(), 8000)
    assert b" weight " in rendered(host.in_place(weight_tag="weight"), 8000)


def test_listeners_of_haproxy_and_of_the_agent_never_become_servers(host):
    own = f"{OWN}frontend named\n    bind lb.invalid:81\npeers all\n    peer other 10.0.0.2:1024\n"
    previous = site_with_files(
        host, below='frontend other\n    bind "$AT:82"\n', variables={"AT": "10.0.0.1"}
    )
    settings, found = host.settings(backends=("web",)), on_disk(own.encode())
    of_haproxy = {(HOST, 8080), ("0.0.0.0", 81), ("10.0.0.1", 82), ("10.0.0.2", 1024)}
    assert prepare_site(settings, found, None, previous).plan.own_listeners == of_haproxy
    agent = AgentConfig(bind=f"{HOST}:7000")
    assert prepare_site(settings, found, agent, previous).plan.own_listeners >= {*of_haproxy, (HOST, 7000)}


def test_static_servers_keep_their_names_and_stand_for_members_only_in_the_operators_file(host):
    lines = ["server old 10.0.0.9:80", "server named old.invalid:80"]
    own = host.in_place(own="\n".join((OWN, *lines, ""))).plan
    generated = host.generated(f"backend.web.lines = {lines}").plan
    assert own.reserved_names == generated.reserved_names == {"old", "named"}
    assert own.static_servers == {("web", "10.0.0.9", 80): "old"}
    assert generated.static_servers == {}


def test_other_files_are_read_again_while_haproxy_is_down(host):
    previous = site_with_files(host, "# above\n", "# below\n", {"PORT": "80"})
    host.write("below.cfg", "# edited\n")
    files = find_files(host.settings(), previous)
    assert [file.content for file in files.above] == [b"# above\n"]
    assert [file.content for file in files.below] == [b"# edited\n"]
    assert files.variables == {"PORT": "80"}


def test_other_files_stay_unknown_until_haproxy_has_run(host):
    unknown = FileSet(is_known=False, variables=None)
    assert find_files(host.settings(), None) == unknown
    assert find_files(host.settings(), host.in_place()) == unknown


def test_haproxy_that_gossip_lb_will_start_has_one_file_and_inherits_the_environment(host, monkeypatch):
    for name in ("PORT", DIGEST_VARIABLE, MANAGED_BLOCK_DIGEST_VARIABLE):
        monkeypatch.setenv(name, "80")
    files = find_files(host.settings(start_haproxy=True), None)
    assert files.is_known
    assert files.variables["PORT"] == "80"
    assert files.variables.keys().isdisjoint((DIGEST_VARIABLE, MANAGED_BLOCK_DIGEST_VARIABLE))


@pytest.mark.haproxy
def test_running_haproxy_decides_about_the_other_files_and_the_environment(host):
    previous = site_with_files(host, variables={"PORT": "80"})
    with host.haproxy(host.write("new.cfg", "backend new\n"), variables={"PORT": "81"}):
        files = find_files(host.settings(start_haproxy=True), previous)
    assert [file.path.name for file in files.others] == ["new.cfg"]
    assert files.variables["PORT"] == "81"


def test_managed_block_does_not_repeat_the_admin_socket_of_another_file(host):
    settings, found = host.settings(backends=("web",)), on_disk(OWN.encode())
    previous = site_with_files(host, f"global\n    stats socket {settings.admin_socket} level admin\n")
    assert b"stats socket" in rendered(prepare_site(settings, found))
    assert b"stats socket" not in rendered(prepare_site(settings, found, previous=previous))


def test_unreadable_other_file_stops_only_a_site_with_the_operators_file(host):
    previous = site_with_files(host)
    (host.directory / "above.cfg").unlink()
    assert prepare_site(host.settings(), NOTHING, previous=previous).files.others == ()
    with pytest.raises(ConfigError, match=r"haproxy also reads .*above\.cfg"):
        prepare_site(host.settings(backends=("web",)), on_disk(OWN.encode()), previous=previous)


def test_reload_keeps_the_published_certificates_unless_their_settings_change(host):
    def reloaded(route: str):
        settings = host.settings(host.https(), acme_email="ops@example.com", routes={route: "web"})
        return prepare_site(settings, NOTHING, service=service)

    service = CertificateService(host.directory)
    first = reloaded(SHOP)
    service.use(first.certificates)
    assert first.certificates.crt_list.encode() in rendered(first)
    assert reloaded(SHOP).certificates is first.certificates
    assert reloaded(ADMIN).certificates.found.automatic_hosts == (ADMIN,)
    assert service.published is first.certificates


def test_preview_has_the_served_certificates_and_writes_nothing(host):
    host.write("certs/shop.pem", issue(SHOP).combined)
    scan_after_restart(host.directory, source=host.directory / "certs")
    (host.directory / "certs/shop.pem").unlink()
    host.write("certs/admin.pem", issue(ADMIN).combined)
    settings, before = host.settings(host.https()), set(host.directory.rglob("*"))
    with previewed_site(settings, NOTHING, None) as site:
        assert set(site.certificates.names) == {SHOP, ADMIN}
    assert set(host.directory.rglob("*")) == before


def test_preview_without_https_needs_no_temporary_directory(host, monkeypatch):
    monkeypatch.setattr(tempfile, "tempdir", str(host.directory / "missing"))
    with previewed_site(host.settings(backends=("web",)), on_disk(OWN.encode()), None) as site:
        assert rendered(site) == rendered(host.in_place())


def test_preview_of_a_take_over_has_the_carried_lines(host):
    carried = Carried(global_lines=("maxconn 77",))
    with previewed_site(host.settings(), on_disk(OWN.encode()), carried) as site:
        assert b"maxconn 77" in rendered(site)
