"""When gossip-lb starts HAProxy with the command that its previous run has saved."""

import logging
import os
from collections.abc import Iterator
from contextlib import closing

import pytest
import trio

from lb.daemon.daemon import open_daemon
from lb.daemon.fast_start import START_NAME, digest_settings, start_after_failure, start_early
from lb.daemon.reloads import SettingsSource
from lb.haproxy.api.client import HAProxy
from lb.haproxy.files.config_file import GOOD_NAME, ConfigFile
from lb.haproxy.process.discovery import RECORD_NAME, ProcessRecord
from lb.settings.lost_file import record_settings_file
from lb.site.host_facts import validator_of
from tests.integration.lb.run_harness import lb_config, prepare, settings_of
from tests.integration.lb.user_config_harness import get
from tests.support.real_haproxy import HOST, HAProxySite
from tests.support.waiting import TIMEOUT, accepts_connections, eventually

# HAProxy outlives the call that starts it.
pytestmark = [pytest.mark.haproxy, pytest.mark.filterwarnings("ignore:subprocess .* is still running")]


class Host:
    """A host after a reboot. gossip-lb has run there, and HAProxy has served."""

    def __init__(self, site: HAProxySite) -> None:
        self.site = site
        self.flags = {"config_path": str(site.config), "start_haproxy": True}
        self.settings, self.record, self.good = (
            site.directory / n for n in ("lb.toml", START_NAME, GOOD_NAME)
        )
        self.settings.write_text("[lb]\n")
        for path in (site.config, self.good):
            path.write_bytes(site.content({}))
        trio.run(self.open_daemon, True)

    async def open_daemon(self, start_haproxy: bool) -> None:
        settings = settings_of(lb_config(self.site, start_haproxy=start_haproxy))
        source = SettingsSource(lambda _: settings, digest_settings(self.flags, self.settings))
        async with open_daemon(settings, source):
            pass

    def start_early(self) -> bool:
        start_early(self.flags, self.settings)
        return self.has_haproxy()

    def start_after_failure(self) -> bool:
        return start_after_failure(self.flags, self.settings)

    def has_haproxy(self) -> bool:
        return ProcessRecord(self.site.directory / RECORD_NAME).find() is not None

    def assert_serves(self) -> None:
        eventually(lambda: accepts_connections(HOST, self.site.port))
        assert "503" in trio.run(get, self.site)


@pytest.fixture
def host(site: HAProxySite, monkeypatch: pytest.MonkeyPatch) -> Iterator[Host]:
    monkeypatch.setitem(HAProxy.__init__.__kwdefaults__, "reload_timeout", TIMEOUT)
    yield Host(site)
    trio.run(site.supervisor().stop)


def test_haproxy_starts_early_without_stale_state_if_nothing_has_changed(host, site, monkeypatch, caplog):
    monkeypatch.setenv("INVOCATION_ID", "systemd changes this at each start")
    host.record.chmod(0o644)
    lb_config(site).sockets.state_file.write_text("1\nstale\n")
    assert host.start_early()
    host.assert_serves()
    assert "stale" not in lb_config(site).sockets.state_file.read_text()

    caplog.clear()
    assert not host.start_after_failure(), "HAProxy is already running"
    logging.getLogger("lb").info("the normal start")
    assert caplog.messages == ["the normal start"]
    prepare(lb_config(site))  # the lock is free


@pytest.mark.parametrize(
    "change",
    [
        pytest.param(lambda host, _: host.flags.update(role="other"), id="flag"),
        pytest.param(lambda _, patch: patch.setenv("GOSSIP_LB_ROLE", "other"), id="variable"),
        pytest.param(lambda host, _: host.settings.write_text('[lb]\nrole = "other"'), id="settings file"),
        pytest.param(
            lambda host, _: host.site.config.write_bytes(host.site.content({"a": 1})), id="haproxy.cfg"
        ),
    ],
)
def test_haproxy_does_not_start_early_after_a_change(host, monkeypatch, change) -> None:
    change(host, monkeypatch)
    assert not host.start_early()


@pytest.mark.parametrize(
    "change",
    [
        pytest.param(lambda host: host.record.chmod(0o620), id="others can write the command"),
        pytest.param(
            lambda host: os.chown(host.record, 1, 1), id="other owner", marks=pytest.mark.needs("root")
        ),
        pytest.param(lambda host: host.good.unlink(), id="haproxy has never served"),
        pytest.param(lambda host: host.flags.update(start_haproxy=False), id="flag removed"),
        pytest.param(lambda host: trio.run(host.open_daemon, False), id="last run without the flag"),
    ],
)
def test_saved_command_is_not_used(host, change) -> None:
    change(host)
    assert not host.start_after_failure()
    assert not host.start_early()


def test_haproxy_is_left_to_the_gossip_lb_that_holds_the_lock(host, site) -> None:
    with closing(ConfigFile(site.config, validator_of(lb_config(site)))) as file:
        file.open()
        assert not host.start_early()


def test_after_a_failure_haproxy_serves_the_last_good_file_and_the_invalid_file_stays(host, site) -> None:
    site.config.write_text("invalid\n")
    assert host.start_after_failure()
    host.assert_serves()
    assert site.config.read_text() == "invalid\n"


def test_haproxy_starts_after_the_loss_of_the_file_that_had_start_haproxy(host, site, monkeypatch) -> None:
    monkeypatch.setenv("GOSSIP_SETTINGS_DIR", str(site.directory))
    record_settings_file(host.settings, site.config, os.environ)
    host.settings.unlink()
    assert start_after_failure({"config_path": str(site.config)}, None)
    host.assert_serves()


def test_after_a_failure_a_missing_file_is_restored(host, site) -> None:
    site.config.unlink()
    assert host.start_after_failure()
    assert site.config.read_bytes() == host.good.read_bytes()
