"""HAProxy loads several files, one of which gets servers. The settings in the other files apply too."""

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from pathlib import Path

import pytest
import trio

from gossip.errors import ConfigError
from lb.haproxy.config.includes import FileSet, read_file_set
from lb.haproxy.process.inspection import files_read_by
from tests.integration.lb.log_events import logged
from tests.integration.lb.run_harness import balancing
from tests.support import haproxy_program
from tests.support.real_haproxy import HOST, HAProxySite, free_port, web_servers
from tests.support.waiting import eventually_async

HEAD = """global
    stats socket {socket} level admin
defaults
    mode http
    timeout connect 5s
    timeout client 30s
    timeout server 30s
    timeout check 10s
    default-server inter 700ms
frontend www
    bind {address}
    default_backend nodes
"""
BACKEND = "backend nodes\n    balance roundrobin\n"
FLAGS = {"listen": (), "stats_bind": None, "backends": ("nodes",), "start_haproxy": False}


@asynccontextmanager
async def reading(site: HAProxySite, *paths: Path, more: Sequence[str] = ()) -> AsyncIterator[None]:
    """Run a HAProxy that reads `paths` in this order, with `more` options."""
    command = haproxy_program.command_line(*paths, master_socket=site.sockets.master, options=["-db", *more])
    supervisor = site.supervisor(command)
    async with trio.open_nursery() as nursery:
        await nursery.start(supervisor.run)
        await eventually_async(site.haproxy.processes)
        await eventually_async(site.haproxy.identity)
        try:
            yield
        finally:
            nursery.cancel_scope.cancel()
            with trio.CancelScope(shield=True):
                await supervisor.stop()


def edit(path: Path, old: str, new: str) -> None:
    path.write_text(path.read_text().replace(old, new))


@pytest.fixture
def head(site: HAProxySite) -> Path:
    """Write the file with `global`, `defaults` and the frontend; the backend is in a directory."""
    path = site.directory / "head.cfg"
    path.write_text(HEAD.format(socket=site.sockets.admin, address=f"{HOST}:{site.port}"))
    folder = site.directory / "conf.d"
    folder.mkdir()
    site.config = folder / "nodes.cfg"
    site.config.write_text(BACKEND)
    (folder / "z.cfg").write_text("backend other\n    server x 127.0.0.1:1\n")
    return path


@pytest.mark.haproxy
@pytest.mark.trio
async def test_settings_in_another_file_are_not_overridden_before_or_after_an_edit(
    site: HAProxySite, head: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with (
        web_servers("a") as ports,
        reading(site, head, site.config.parent),
        balancing(site, **FLAGS) as scene,
    ):
        await scene.join_server("loop", site.port)  # the frontend in the other file
        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        text = site.config.read_text()
        assert "stats socket" not in text
        assert "default-server inter 700ms\n" in text
        assert "fastinter" not in text
        edit(head, "timeout check 10s", "retries 7")
        edit(head, " inter 700ms", " maxconn 70")  # with an interval of the operator's, no timing is added
        await eventually_async(lambda: "fastinter" in site.config.read_text())
        await scene.runs("a")
        assert "retries" not in site.config.read_text()
    assert not logged(caplog, "lb.refused")


@pytest.mark.haproxy
@pytest.mark.trio
async def test_servers_in_other_files_do_not_count_as_a_difference(
    site: HAProxySite, head: Path, caplog: pytest.LogCaptureFixture
) -> None:
    site.config.unlink()
    edit(head, "default_backend nodes", "default_backend other")
    flags = {"listen": (f"{HOST}:{free_port()}",), "start_haproxy": False}
    async with reading(site, head, site.config.parent), balancing(site, **flags) as scene:
        await scene.join_server("a", 1)
        await scene.runs("a")
    assert not logged(caplog, "lb.foreign_edit")


@pytest.mark.haproxy
@pytest.mark.trio
async def test_an_error_in_another_file_is_found_before_a_reload_and_named(
    site: HAProxySite, head: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with reading(site, head, site.config.parent), balancing(site, **FLAGS) as scene:
        await scene.join_server("a", 1)
        await scene.runs("a")
        edit(head, "mode http", "mode htp")
        await eventually_async(lambda: logged(caplog, "lb.refused"))
        assert f"{head}:4" in logged(caplog, "lb.refused")[0].reason


@pytest.mark.haproxy
@pytest.mark.trio
@pytest.mark.system
async def test_files_that_are_valid_only_with_haproxys_own_options_get_servers(
    site: HAProxySite, head: Path, caplog: pytest.LogCaptureFixture
) -> None:
    no_name = "a" * 64  # too long for a DNS label, so no DNS query is sent
    edit(site.config.parent / "z.cfg", "127.0.0.1", no_name)
    async with reading(site, head, site.config.parent, more=["-dr"]), balancing(site, **FLAGS) as scene:
        await scene.join_server("a", 1)
        await scene.runs("a")
    assert not logged(caplog, "lb.refused")


@pytest.mark.haproxy
@pytest.mark.trio
@pytest.mark.system
async def test_file_with_a_program_section_gets_servers(
    site: HAProxySite, head: Path, caplog: pytest.LogCaptureFixture
) -> None:
    """The Data Plane API is often started this way. HAProxy accepts the section only with -W."""
    with_program = site.config.parent / "z.cfg"
    with_program.write_text("program api\n    command sleep 60\n")
    if haproxy_program.check(head, site.config.parent, options=["-W"]).returncode:
        pytest.skip("THIS HAPROXY HAS NO PROGRAMS: 3.3 dropped them")
    async with reading(site, head, site.config.parent), balancing(site, **FLAGS) as scene:
        await scene.join_server("a", 1)
        await scene.runs("a")
    assert not logged(caplog, "lb.refused")


@pytest.mark.haproxy
@pytest.mark.trio
async def test_files_are_read_in_haproxys_order_including_a_missing_one(
    site: HAProxySite, head: Path
) -> None:
    folder = site.config.parent
    for name in ("B.cfg", "a.cfg", "10.cfg", "9.cfg", ".hidden.cfg", "ä.cfg", "a.conf"):
        (folder / name).write_text(f"backend {name[0].encode().hex()}\n")
    async with reading(site, head, folder):
        names = [path.name for path in files_read_by(site.sockets.master)]
        assert names == ["head.cfg", "10.cfg", "9.cfg", "B.cfg", "a.cfg", "nodes.cfg", "z.cfg", "ä.cfg"]
        coming = folder / "new.cfg"
        assert files_read_by(site.sockets.master, coming)[5] == coming
        assert coming not in files_read_by(site.sockets.master)


def test_a_file_that_cannot_be_read_is_named(tmp_path: Path) -> None:
    target, missing = tmp_path / "a.cfg", tmp_path / "b.cfg"
    with pytest.raises(ConfigError, match=f"haproxy also reads {missing}"):
        read_file_set([target, missing], target, None, is_alone=False)
    assert read_file_set([missing], target, None, is_alone=False) == FileSet()
    assert read_file_set([], target, None, is_alone=False) == FileSet(is_known=False)


@pytest.mark.haproxy
@pytest.mark.trio
@pytest.mark.system
async def test_files_of_an_haproxy_that_starts_later_are_discovered(
    site: HAProxySite, head: Path, caplog: pytest.LogCaptureFixture
) -> None:
    async with balancing(site, **FLAGS) as scene:
        await scene.join_server("a", 1)
        async with reading(site, head, site.config.parent):
            await scene.runs("a")
            await eventually_async(lambda: "retries 3" in site.config.read_text())
            assert "fastinter" not in site.config.read_text()
            assert "stats socket" not in site.config.read_text()
    assert "refuses its file" not in caplog.text
