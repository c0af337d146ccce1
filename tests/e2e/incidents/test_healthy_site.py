"""A note appears only with its cause, ends with that cause, changes no exit code and reveals no secret."""

from pathlib import Path

import pytest

from tests.e2e.incidents.drill import PORT, SETTINGS
from tests.support.waiting import Retry, eventually

pytestmark = [pytest.mark.haproxy, pytest.mark.needs("netns"), pytest.mark.system, pytest.mark.timeout(300)]

SECRET = "a long random password"
PROTECTED = f'{SETTINGS}[lb.backend.shop]\nbasic_auth = "ann:{SECRET}"\n'


def notes(host, command: str = "gossip status") -> str:
    """Return the output from the first note onwards, in one line."""
    done = host.command(command)
    text = " ".join(done.stdout.split())
    assert (done.returncode, SECRET in text) == (0, False), done
    return text.partition("note: ")[2]


def test_edited_settings_are_named_until_they_are_in_effect(drill):
    drill.start(hosts=1)
    lb, web = drill.lb, drill["web-1"]
    for host, program, edited in (
        (lb, "gossip-lb", PROTECTED),
        (web, "gossip", f"services = {{ shop = {PORT}, api = 8002 }}\n"),
    ):
        status, original = f"{program} status", host.settings.read_text()
        host.settings.write_text(f"# a comment\n{original}")
        assert notes(host, status) == ""
        host.settings.write_text(f'log_level = "{SECRET}"\n{original}')
        assert f"{host.settings} cannot be loaded, so the next start would fail" in notes(host, status)
        host.settings.write_text(f'profile = "wan"\n{original}')
        assert f"(profile); restart {program}" in notes(host, status)
        host.settings.write_text(edited)
        assert f"run '{program} reload'" in notes(host, status)
        assert notes(host).count(str(host.settings)) == notes(web).count(str(host.settings)) == 1
        assert bool(notes(lb, "gossip-lb plan")) == (host is lb)
        host.command(f"{program} reload").check_returncode()
        assert notes(host, status) == ""


def test_own_workers_are_not_a_second_haproxy(drill):
    lines = "global\n nbthread 2\ndefaults\n mode http\n timeout client 9s\n"
    template = drill.folder / "own.cfg"
    template.write_text(f"{lines}frontend www\n bind :80 shards 2\n default_backend shop\nbackend shop\n")
    drill.lb.start_balancer(f'[lb]\ntemplate = "{template}"\nbackends = ["shop"]\n')
    assert [note["kind"] for note in drill.lb.status()["notes"]] == ["no servers"]
    assert "another process" not in drill.lb.output("gossip-lb check") + drill.lb.log.read_text()


def test_backend_is_not_called_empty_while_haproxy_does_not_respond(drill):
    lb = drill.lb.start_balancer()
    for attempt in Retry():
        with attempt:
            Path(lb.env["GOSSIP_LB_ADMIN_SOCKET"]).unlink(missing_ok=True)
            status = lb.status()
            assert status["statistics_error"]
    assert status["notes"] == []


def test_check_says_why_haproxy_cfg_cannot_be_read(drill):
    path = drill.lb.folder / "haproxy.cfg"
    with path.open("wb") as file:
        file.truncate(2**30)
    output = drill.lb.output(f"gossip-lb check --config-path {path}")
    assert f"FAIL  {path} can be read" in output
    assert "does not exist yet" not in output


@pytest.mark.soak
def test_a_scanner_shows_in_the_traffic_but_adds_no_note(drill):
    drill.start(hosts=1)
    for load in (drill.visit(drill.lb.address), drill.visit(path="/wp/login.php")):
        load.wait_for(20)
    for attempt in Retry():
        with attempt:
            status = drill.lb.output("gossip-lb status")
            assert "of the recent responses were 4xx" in status
            assert "404, because no route has their host and path" in " ".join(status.split())
    assert [line.split()[0] for line in status.splitlines()[:2]] == ["OK:", "state:"]


@pytest.mark.soak
def test_an_application_that_is_stopped_during_a_drain_gets_no_note(drill):
    drill.start()
    drill.visit()
    drill.lb.command("gossip-lb drain web-2").check_returncode()
    drill["web-2"].application.terminate()
    eventually(lambda: "Connection refused" in drill.lb.output("gossip-lb status"))
    assert drill.lb.status()["notes"] == []
