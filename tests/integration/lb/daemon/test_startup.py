"""What a start does with the files that it finds, before HAProxy and the agent run."""

import errno
import os
import socket

import pytest

from gossip.errors import ConfigError
from lb.haproxy.backend.waiting.script import COPY_NAME
from lb.haproxy.files.config_file import GOOD_NAME, ConfigFile, RejectedError, ValidationTimeoutError
from lb.haproxy.files.fallback_config import REPLACED_NAME
from lb.haproxy.render.renderer import Renderer
from lb.haproxy.sync.freeze import write_freeze
from lb.policy.plan import make_plan
from lb.site.host_facts import validator_of
from tests.integration.lb.daemon.daemon_harness import records
from tests.integration.lb.run_harness import lb_config, opened, prepare
from tests.integration.lb.user_config_harness import FLAGS, write
from tests.support.real_haproxy import HOST, HAProxySite

pytestmark = [pytest.mark.haproxy, pytest.mark.trio]

ACCEPTS, REJECTS = ({"validate_command": (program, "{file}")} for program in ("true", "false"))
INVALID = "haproxy refuses its file: it could not be started again"


async def start(site: HAProxySite, **more: object) -> None:
    async with opened(lb_config(site, **ACCEPTS | more)):
        pass


def freeze(site: HAProxySite) -> None:
    write_freeze(ConfigFile(site.config, validator_of(lb_config(site))), "incident")


async def test_an_ordinary_start_keeps_the_file_and_drops_stale_state(site, caplog) -> None:
    site.config.write_bytes(content := site.content({"a": 1}))
    lb_config(site).sockets.state_file.write_text("1\nstale\n")
    await start(site, health_check="/new")
    assert site.config.read_bytes() == content
    assert lb_config(site).sockets.state_file.read_text() == "1\n"
    assert caplog.messages == []


async def test_a_start_names_settings_that_may_not_do_what_the_operator_expects(site, caplog) -> None:
    write(site, lambda text: f"{text}backend api\n")
    await start(site, **FLAGS | {"backends": ("nodes", "api")}, stats_auth="user:password")
    assert records(caplog, "backends that take only services")[0].backends == "api"
    assert records(caplog, "stats_auth has no effect")


async def test_unreadable_drains_are_reported(site, caplog) -> None:
    (site.directory / ".lb.drains").mkdir()
    await start(site)
    assert ".lb.drains" in records(caplog, "cannot read the drained servers")[0].reason


async def test_a_template_is_suggested_only_for_an_own_file_that_cannot_be_replaced(site) -> None:
    def suggests_template(**more: object) -> bool:
        with pytest.raises(ConfigError) as raised:
            prepare(lb_config(site, **more))
        return "--config-path OTHER" in str(raised.value)

    write(site)
    async with opened(lb_config(site, **FLAGS, **ACCEPTS)):
        assert not suggests_template(**FLAGS)
    template = site.config.rename(site.directory / "own.cfg")
    assert not suggests_template(**FLAGS, config_path=str(site.directory / "missing/haproxy.cfg"))
    site.config.mkdir()
    assert suggests_template(**FLAGS)
    assert not suggests_template(**FLAGS, template=str(template))
    assert not suggests_template()


async def test_a_full_disk_is_logged_and_does_not_stop_a_start(site, caplog, monkeypatch) -> None:
    def fail(_descriptor: int) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    write(site)
    monkeypatch.setattr(os, "fsync", fail)
    await start(site, **FLAGS)
    assert "No space left" in records(caplog, "haproxy's file stays as it is")[0].reason
    assert "No space left" in records(caplog, "cannot try the configuration")[0].reason


@pytest.mark.parametrize("policy", ["restore", "hold", "frozen"])
async def test_an_edit_since_the_last_run_is_backed_up_and_undone_unless_it_must_stay(site, policy) -> None:
    (site.directory / GOOD_NAME).write_bytes(good := site.content({"a": 1}))
    site.config.write_bytes(edited := good + b"# edited\n")
    if policy == "frozen":
        freeze(site)
    await start(site, on_foreign_edit="hold" if policy == "hold" else "restore")
    backups = [path.read_bytes() for path in site.directory.glob("haproxy.cfg.edited-*")]
    assert backups == ([edited] if policy == "restore" else [])
    assert (site.config.read_bytes() == edited) is (policy != "restore")
    assert b"server a " in site.config.read_bytes()


async def test_a_deleted_file_is_written_again_with_its_servers_even_while_frozen(site) -> None:
    (site.directory / GOOD_NAME).write_bytes(site.content({"a": 1}))
    freeze(site)
    await start(site)
    assert b"server a " in site.config.read_bytes()


@pytest.mark.needs("ipv6")
@pytest.mark.parametrize("is_frozen", [False, True])
async def test_an_ipv6_port_that_another_program_has_taken_is_removed_unless_frozen(site, is_frozen) -> None:
    before = lb_config(site, listen=(f"{HOST}:{site.port}", f"[::1]:{site.port}"))
    site.config.write_bytes(Renderer(before.render).render(make_plan([], before.plan()).plan))
    if is_frozen:
        freeze(site)
    with socket.create_server(("::1", site.port), family=socket.AF_INET6):
        await start(site)
    assert (f"::1]:{site.port}".encode() in site.config.read_bytes()) is is_frozen


async def test_the_script_that_the_file_loads_is_restored(site) -> None:
    await start(site, wait_for_server="5s")
    (site.directory / COPY_NAME).unlink()
    await start(site, wait_for_server="5s")
    assert (site.directory / COPY_NAME).exists()


async def test_a_rejected_first_file_is_an_error_of_the_settings_only_if_it_needs_lua(site) -> None:
    with pytest.raises(RejectedError):
        await start(site, **REJECTS)
    with pytest.raises(ConfigError):
        await start(site, **REJECTS, wait_for_server="5s")
    hangs = {"validate_command": ("tail", "-f", "{file}"), "validate_timeout": 0.01}
    with pytest.raises(ValidationTimeoutError):
        await start(site, **hangs, wait_for_server="5s")


async def test_the_state_file_for_an_own_file_is_created_or_the_start_fails(site) -> None:
    write(site)
    await start(site, **FLAGS, state_file=str(site.directory / "new"))
    assert (site.directory / "new").exists()
    with pytest.raises(ConfigError, match="cannot write the state file"):
        await start(site, **FLAGS, state_file=str(site.directory / "missing/state"))


async def test_an_own_file_that_a_crash_left_replaced_by_the_fallback_is_restored(site) -> None:
    (site.directory / GOOD_NAME).write_bytes(write(site))
    (site.directory / REPLACED_NAME).write_bytes(own := site.config.read_bytes() + b"# edited\n")
    await start(site, **FLAGS)
    assert site.config.read_bytes() == own


async def test_an_invalid_own_file_is_only_logged_unless_haproxy_must_start_with_it(site, caplog) -> None:
    content = write(
        site, lambda text: text.replace("maxconn 200", f"stats socket {site.sockets.admin} level admin")
    )
    await start(site, **FLAGS, **REJECTS, start_haproxy=False)
    async with site.running(content):
        await start(site, **FLAGS, **REJECTS)
    assert [record.file for record in records(caplog, INVALID)] == [site.config] * 2


async def test_a_file_without_listeners_may_be_one_of_several_unless_gossip_lb_starts_haproxy(site, caplog):
    site.config.write_text("backend nodes\n")
    await start(site, **FLAGS, **REJECTS, start_haproxy=False)
    assert not records(caplog, INVALID)
    with pytest.raises(ConfigError, match="cannot start haproxy with"):
        await start(site, **FLAGS, **REJECTS)
