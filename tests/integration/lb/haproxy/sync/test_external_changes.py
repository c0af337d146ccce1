"""What somebody else does to the file, the worker and its servers, with a real HAProxy."""

from pathlib import Path

import msgspec
import pytest
import trio

from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.files.edit_backup import MAX_DIFF_LINE, MAX_DIFF_LINES, OnForeignEdit, compare
from lb.haproxy.process.validate import Validator
from lb.haproxy.sync.applier import ApplierSettings
from lb.haproxy.sync.worker_record import (
    RECORD_NAME,
    WorkerRecord,
    read_record,
    started_after_change,
)
from lb.policy.view import ServerName
from tests.integration.lb.haproxy.sync.applier_harness import (
    QUICK,
    applying,
    desired,
    drained,
    full_rounds,
    runs,
)
from tests.integration.lb.haproxy.sync.external_changes_harness import (
    command,
    reload_by_hand,
    reloads,
    settled,
)
from tests.integration.lb.log_events import logged
from tests.support.real_haproxy import HOST, HAProxySite
from tests.support.waiting import eventually_async

pytestmark = pytest.mark.haproxy
HOLD = msgspec.structs.replace(QUICK, on_foreign_edit=OnForeignEdit.HOLD)


def copies(site: HAProxySite, kind: str = "edited") -> list[bytes]:
    return [path.read_bytes() for path in sorted(site.directory.glob(f"haproxy.cfg.{kind}-*"))]


async def denies(site: HAProxySite) -> bool:
    try:
        stream = await trio.open_tcp_stream(HOST, site.port)
    except OSError:
        return True
    async with stream:
        await stream.send_all(b"GET / HTTP/1.0\r\n\r\n")
        return b" 403 " in await stream.receive_some(100)


@pytest.mark.trio
async def test_edit_that_keeps_the_digest_line_is_undone_in_the_running_worker(
    site: HAProxySite, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    content = site.content({"a": 1})
    edited = content.replace(
        b"    default_backend", b"    http-request deny deny_status 403\n    default_backend"
    )
    async with site.running(content), applying(site) as applier:
        applier.want(desired(content, "a joined"))
        await settled(site)
        site.config.write_bytes(edited)
        before = await reload_by_hand(site)
        await eventually_async(lambda: site.config.read_bytes() == content)

        async def is_undone() -> bool:
            return await reloads(site) >= before + 2 and not await denies(site)

        await eventually_async(is_undone)
        await eventually_async(lambda: logged(caplog, "lb.swap"))
    assert copies(site) == [edited]
    [edit] = logged(caplog, "lb.foreign_edit")
    assert "+ http-request deny deny_status 403" in edit.diff
    assert str(edit.copy).startswith(f"{site.config}.edited-2")
    assert logged(caplog, "lb.swap")[-1].reason.startswith("restored: ")


@pytest.mark.trio
async def test_worker_that_has_certainly_read_the_file_is_believed_whoever_made_it(
    site: HAProxySite, monkeypatch: pytest.MonkeyPatch
) -> None:
    content = site.content({"a": 1})
    async with site.running(content), applying(site) as applier:
        applier.want(desired(content, "start"))
        await settled(site)
        monkeypatch.setattr("lb.haproxy.sync.worker_record.START_MARGIN", -60.0)  # the file is old enough
        before = await reload_by_hand(site)
        worker = await site.haproxy.identity()
        await eventually_async(lambda: read_record(applier._target.file).worker == worker)
        assert await reloads(site) == before + 1


@pytest.mark.trio
async def test_worker_of_a_former_life_is_believed_without_a_reload(site: HAProxySite) -> None:
    content, newer = site.content({"a": 1}), site.content({"a": 2})
    async with site.running(content):
        async with applying(site) as applier:
            applier.want(desired(newer, "change"))
            await runs(site, newer)
            await settled(site)
            await eventually_async(lambda: applier.status.problem == "" and applier._confirmed is not None)
        before = await site.haproxy.processes()
        async with applying(site) as applier:
            applier.want(desired(newer, "start"))
            await eventually_async(lambda: applier._confirmed is not None)
        assert await site.haproxy.processes() == before


@pytest.mark.trio
async def test_haproxy_started_after_the_file_was_written_is_believed(site: HAProxySite) -> None:
    content = site.content({"a": 1})
    async with site.running(content):
        processes = await site.haproxy.master.processes()
        assert started_after_change(processes.master, site.config)
        assert not started_after_change(1, site.config)
        site.config.touch()
        assert not started_after_change(processes.master, site.config)


@pytest.mark.trio
async def test_held_edit_stays_and_stops_our_swaps_until_it_is_gone(
    site: HAProxySite, caplog: pytest.LogCaptureFixture
) -> None:
    content, newer = site.content({"a": 1}), site.content({"a": 1, "b": 2})
    edited = content.replace(b"timeout server 50s", b"timeout server 90s")
    async with site.running(content), applying(site, HOLD) as applier:
        applier.want(desired(content, "start"))
        await settled(site)
        site.config.write_bytes(edited)
        applier.want(desired(newer, "b joined"))
        await eventually_async(lambda: "(hand edit); copy " in applier.status.problem)
        await full_rounds(applier)
        assert site.config.read_bytes() == edited
        assert copies(site) == [edited]
        assert len(logged(caplog, "lb.held")) == 1
        site.config.write_bytes((site.directory / ".lb.good").read_bytes())
        await runs(site, newer)


@pytest.mark.trio
@pytest.mark.parametrize(("found", "what"), [(b"", "was emptied"), (None, "was removed")])
async def test_emptied_or_removed_file_is_restored_and_called_so(
    site: HAProxySite, caplog: pytest.LogCaptureFixture, found: bytes | None, what: str
) -> None:
    caplog.set_level("INFO")
    content = site.content({"a": 1})
    async with site.running(content), applying(site) as applier:
        applier.want(desired(content, "a joined"))
        await settled(site)
        site.config.unlink()
        if found is not None:
            site.config.write_bytes(found)
        await eventually_async(lambda: site.config.exists() and site.config.read_bytes() == content)
        await eventually_async(lambda: logged(caplog, "lb.swap"))
    assert logged(caplog, "lb.foreign_edit")[0].change == what.removeprefix("was ")
    assert logged(caplog, "lb.swap")[-1].reason == f"restored: file {what}"


@pytest.mark.trio
async def test_edit_made_while_nobody_watched_is_kept_and_undone(site: HAProxySite) -> None:
    content = site.content({"a": 1})
    edited = content + b"# edited\n"
    async with site.running(content):
        (site.directory / ".lb.good").write_bytes(content)
        site.config.write_bytes(edited)
        async with applying(site) as applier:
            applier.want(desired(content, "start"))
            await eventually_async(lambda: site.config.read_bytes() == content)
    assert copies(site) == [edited]


@pytest.mark.trio
async def test_server_added_at_runtime_is_kept_on_record_and_goes(
    site: HAProxySite, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    content = site.content({"a": 1})
    async with site.running(content), applying(site) as applier:
        applier.want(desired(content, "a joined"))
        await settled(site)
        await command(site, f"add server web/foreign {HOST}:9")
        await eventually_async(lambda: logged(caplog, "lb.swap"))
        await runs(site, content)
    assert [b" foreign " in copy for copy in copies(site, "servers")] == [True]
    assert logged(caplog, "lb.foreign_edit")[0].diff == "not in the file: web/foreign"
    assert "servers changed at runtime: not in the file: web/foreign" in logged(caplog, "lb.swap")[-1].reason


@pytest.mark.trio
async def test_server_added_at_runtime_stays_under_hold(site: HAProxySite) -> None:
    content = site.content({"a": 1})
    async with site.running(content), applying(site, HOLD) as applier:
        applier.want(desired(content, "start"))
        await settled(site)
        await command(site, f"add server web/foreign {HOST}:9")
        await eventually_async(lambda: "(servers changed at runtime" in applier.status.problem)
        assert "foreign" in await site.haproxy.runtime.servers_table()
        await command(site, "del server web/foreign")
        await eventually_async(lambda: applier.status.problem == "")


@pytest.mark.trio
async def test_drains_and_weights_of_a_person_survive_our_drains_and_reloads(site: HAProxySite) -> None:
    content, newer = site.content({"a": 1, "b": 2}), site.content({"a": 1, "b": 2, "c": 3})
    async with site.running(content), applying(site) as applier:
        applier.want(desired(content, "start"))
        await settled(site)
        await command(site, "set server web/a state drain; set server web/a weight 7")
        applier._target.admin_states.drain({ServerName("web", "b")})

        async def both() -> bool:
            return await drained(site) == ["a", "b"]

        await eventually_async(both)
        applier.want(desired(newer, "c joined"))
        await runs(site, newer)
        await eventually_async(both)
        applier._target.admin_states.drain(set())

        async def only_a() -> bool:
            return await drained(site) == ["a"]

        await eventually_async(only_a)
        await full_rounds(applier)
        await applier._target.admin_states.reconcile(is_full=True)
        assert await only_a()
        assert (await site.haproxy.runtime._socket.ask("get weight web/a")).startswith("7 ")


@pytest.mark.trio
async def test_drain_of_a_former_life_is_known_as_ours(site: HAProxySite) -> None:
    content = site.content({"a": 1})
    slow = ApplierSettings()
    async with site.running(content):
        async with applying(site, slow) as applier:
            applier._target.admin_states.drain({ServerName("web", "a")})
            await eventually_async(lambda: b'"a"' in _read(site.directory / RECORD_NAME))
        async with applying(site, slow):

            async def nobody() -> bool:
                return await drained(site) == []

            await eventually_async(nobody)


def _read(path: Path) -> bytes:
    return path.read_bytes() if path.exists() else b""


@pytest.mark.trio
async def test_servers_with_names_that_we_would_never_write_are_left_alone(site: HAProxySite) -> None:
    content = site.content({"a": 1}).replace(b"server a", b"server odd:name")
    async with site.running(content), applying(site) as applier:
        await command(site, "set server web/odd:name state drain")
        applier._target.admin_states.drain({ServerName("web", "other")})
        await applier._target.admin_states.reconcile(is_full=True)
        assert await drained(site) == ["odd:name"]


def test_damaged_record_believes_nobody(site: HAProxySite) -> None:
    (site.directory / RECORD_NAME).write_bytes(b"{")
    assert read_record(ConfigFile(site.config, Validator())) == WorkerRecord()


def test_difference_is_short_and_hides_passwords() -> None:
    before = b"a\n  stats auth admin:old\n"
    assert compare(before, b"a\n  stats auth admin:new\n") == ("- stats auth ...", "+ stats auth ...")
    many = b"".join(b"%d\n" % number for number in range(MAX_DIFF_LINES + 5))
    assert compare(b"", many)[-1] == "and 5 more lines"
    assert len(compare(b"", many)) == MAX_DIFF_LINES + 1
    assert len(compare(b"", b"x" * 1000)[0]) == MAX_DIFF_LINE
    assert compare(b"x\n" * 10_000, b"x\n" * 10_000) == ()
    too_large = ("too large to compare: 10000 lines before, 10001 lines now",)
    assert compare(b"x\n" * 10_000, b"x\n" * 10_001) == too_large
    assert compare(b"", b"-- x\n") == ("+ -- x",)
