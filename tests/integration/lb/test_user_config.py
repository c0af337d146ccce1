"""A user-managed haproxy.cfg gets servers from the cluster. The operator's lines and edits are preserved."""

import os
from contextlib import suppress
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest

from gossip.errors import ConfigError
from lb.cli import run as gossip_lb
from lb.haproxy.config.managed_block import BEGIN, END, has_managed_block, remove_managed_blocks
from lb.haproxy.config.parser import is_unedited_generated
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.files.origin import read_from_disk
from lb.haproxy.sync.change_detector import TOOL_SUSPECTED_AFTER
from lb.site.host_facts import validator_of
from lb.site.load import choose_mode
from lb.site.mode import GeneratedConfig, InPlaceConfig
from tests.integration.lb.haproxy.bind_harness import listening
from tests.integration.lb.haproxy.sync.applier_harness import drained
from tests.integration.lb.haproxy.sync.runtime_update_harness import serve
from tests.integration.lb.log_events import logged, reasons
from tests.integration.lb.run_harness import balancing, lb_config, prepare
from tests.integration.lb.user_config_harness import FLAGS, get, write
from tests.support.real_haproxy import HOST, HAProxySite, web_servers
from tests.support.waiting import accepts_connections, eventually_async

pytestmark = pytest.mark.haproxy


def with_socket(site: HAProxySite, text: str) -> str:
    """Return the file with an admin socket added."""
    return text.replace("global\n", f"global\n    stats socket {site.sockets.admin} level admin\n")


@pytest.mark.trio
async def test_server_that_joins_while_an_edit_is_validated_gets_traffic(
    site: HAProxySite, tmp_path: Path
) -> None:
    write(site)
    trying, go = tmp_path / "trying", tmp_path / "go"
    go.touch()
    wait = f"touch {trying}; until [ -e {go} ]; do sleep 0.05; done; exec haproxy -c -f $0"
    slow = {"validate_command": ("sh", "-c", wait, "{file}")}
    async with web_servers("a", "b") as ports, balancing(site, **FLAGS, **slow) as scene:
        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        go.unlink()
        trying.unlink()
        write(site, lambda text: text.replace("maxconn 200", "maxconn 300"))
        await eventually_async(trying.exists)
        await scene.join_server("b", ports["b"])
        await eventually_async(lambda: len(scene.balancer._controller.decisions.plan.servers) == 2)
        go.touch()
        await scene.runs("a", "b")
        assert b"maxconn 300" in site.config.read_bytes()


@pytest.mark.trio
async def test_edit_takes_effect_without_a_signal(site: HAProxySite) -> None:
    write(site)
    async with web_servers("a") as ports, balancing(site, **FLAGS) as scene:
        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        edited = write(
            site,
            lambda text: text.replace("    balance", "    http-response set-header X-New yes\n    balance"),
        )

        async def is_in_force() -> bool:
            return "x-new: yes" in await get(site)

        await eventually_async(is_in_force)
        await scene.runs("a")
        assert remove_managed_blocks(site.config.read_bytes()) == edited


@pytest.mark.trio
@pytest.mark.system
async def test_a_standby_listens_on_an_address_that_another_machine_has(site: HAProxySite) -> None:
    write(site)
    async with web_servers("a") as ports, balancing(site, **FLAGS) as scene:
        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        shared = f"    bind 203.0.113.7:{site.port} transparent\n    bind "
        write(site, lambda text: text.replace("    bind ", shared))

        async def is_listening() -> bool:
            found = await scene.haproxy.processes()
            try:
                return found is not None and ("203.0.113.7", site.port) in listening(found.worker)
            except OSError:  # the connection went to the old worker, which has just exited
                return False

        await eventually_async(is_listening)


@pytest.mark.trio
async def test_invalid_edit_stays_and_reverting_it_adds_the_servers_that_joined_meanwhile(
    site: HAProxySite, caplog: pytest.LogCaptureFixture
) -> None:
    write(site)
    async with web_servers("a", "b") as ports, balancing(site, **FLAGS, reconcile_interval=300.0) as scene:
        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        await eventually_async(lambda: b"server a " in site.config.read_bytes())
        good = site.config.read_bytes()
        broken, worker = good.replace(b"balance", b"balnce"), await scene.haproxy.identity()
        site.config.write_bytes(broken)
        await eventually_async(lambda: logged(caplog, "lb.refused"))
        await scene.join_server("b", ports["b"])
        await serve(site, "a", "b")
        await scene.balancer._applier.wait_until_idle()
        assert "unknown keyword 'balnce'" in scene.balancer._applier.status.problem
        assert (site.config.read_bytes(), await scene.haproxy.identity()) == (broken, worker)
        site.config.write_bytes(good)
        await eventually_async(lambda: b"server b " in site.config.read_bytes())
        await eventually_async(lambda: not scene.balancer._applier.status.problem)


@pytest.mark.trio
async def test_a_valid_edit_that_cannot_be_loaded_leaves_file_and_worker_alone(
    site: HAProxySite, caplog: pytest.LogCaptureFixture
) -> None:
    write(site)
    async with web_servers("a", "taken") as ports, balancing(site, **FLAGS) as scene:
        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        before = await scene.haproxy.identity()
        edited = write(
            site, lambda text: text.replace("    bind", f"    bind {HOST}:{ports['taken']}\n    bind")
        )
        await eventually_async(lambda: "address already in use" in str(reasons(caplog, "lb.refused")))
        assert site.config.read_bytes() == edited
        assert await scene.haproxy.identity() == before


@pytest.mark.trio
async def test_existing_server_line_is_used_for_the_member_at_its_address(site: HAProxySite) -> None:
    async with web_servers("a", "b") as ports:
        write(site, lambda text: f"{text}    server b {HOST}:{ports['a']}\n")
        async with balancing(site, **FLAGS) as scene:
            a = await scene.join_server("a", ports["a"])
            await scene.join_server("b", ports["b"])
            # The operator's line has the address of a, and the name of b.
            await eventually_async(lambda: len(scene.servers()) == 2)
            [other] = [name for name in scene.servers() if name != "b"]
            assert other.startswith("b-")
            await scene.runs("b", other)
            a.request_leave()

            async def is_drained() -> bool:
                return await drained(site) == ["b"]

            await eventually_async(is_drained)

            async def serves() -> bool:
                return "200 OK" in await get(site)

            await eventually_async(serves)
            assert len(scene.servers()) == 2


@pytest.mark.trio
@pytest.mark.system
async def test_managed_blocks_removed_by_a_tool_are_restored_with_one_warning(
    site: HAProxySite, caplog: pytest.LogCaptureFixture
) -> None:
    def advice() -> list[str]:
        return [record.do for record in caplog.records if "a tool seems to write" in record.getMessage()]

    async def remove_blocks() -> list[str]:
        write(site)
        await scene.runs("a")
        return advice()

    text = write(site)
    async with web_servers("a") as ports, balancing(site, **FLAGS) as scene:
        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        for _ in range(TOOL_SUSPECTED_AFTER - 1):
            assert not await remove_blocks()
        # A removal that directly follows a restore may be counted together with the previous removal.
        await eventually_async(remove_blocks, 60)
        await remove_blocks()
        assert remove_managed_blocks(site.config.read_bytes()) == text
    assert advice() == ["make the tool write another file, and pass that file as --template"]
    assert not list(site.directory.glob("haproxy.cfg.*")), "nothing was lost, so nothing needs a copy"


@pytest.mark.trio
async def test_edit_inside_a_managed_block_is_reverted_and_backed_up(site: HAProxySite) -> None:
    write(site)
    async with web_servers("a") as ports, balancing(site, **FLAGS) as scene:
        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        before = site.config.read_bytes()
        site.config.write_bytes(before.replace(b"server a ", b"server mine 10.0.0.9:80\n    server a "))
        await eventually_async(lambda: site.config.read_bytes() == before)
        [copy] = site.directory.glob("haproxy.cfg.edited-*")
        assert b"server mine" in copy.read_bytes()


@pytest.mark.trio
@pytest.mark.system
async def test_retargeted_symlink_counts_as_an_edit(site: HAProxySite) -> None:
    releases = [site.directory / name for name in ("one", "two")]
    for release in releases:
        release.mkdir()
        write(site, lambda text, name=release.name: text.replace("# since", f"# {name} since"))
        site.config.rename(release / "haproxy.cfg")
    site.config.symlink_to(releases[0] / "haproxy.cfg")
    async with web_servers("a") as ports, balancing(site, **FLAGS) as scene:
        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        (site.directory / "new").symlink_to(releases[1] / "haproxy.cfg")
        (site.directory / "new").rename(site.config)
        await eventually_async(lambda: b"server a " in (releases[1] / "haproxy.cfg").read_bytes())
        await scene.runs("a")
        assert site.config.is_symlink()
        assert site.config.read_bytes().startswith(b"# two since")
        assert b"server-state-file-name " + bytes(releases[1]) in site.config.read_bytes()
        assert (releases[1] / ".lb.state").exists()


@pytest.mark.trio
@pytest.mark.system
async def test_a_file_uses_the_variables_of_the_running_haproxy(
    site: HAProxySite, monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    text = write(site, lambda text: with_socket(site, text.replace(str(site.port), '"${SITE_PORT}"')))
    monkeypatch.setenv("SITE_PORT", str(site.port))
    async with web_servers("a") as ports, site.running(text):
        monkeypatch.delenv("SITE_PORT")
        async with balancing(site, **FLAGS, start_haproxy=False) as scene:
            await scene.join_server("a", ports["a"])
            await scene.runs("a")
            assert "200 OK" in await get(site)
    assert remove_managed_blocks(site.config.read_bytes()) == text
    assert not logged(caplog, "lb.refused")


@pytest.mark.trio
async def test_invalid_file_is_kept_while_the_running_haproxy_keeps_serving(
    site: HAProxySite, caplog: pytest.LogCaptureFixture
) -> None:
    text = write(site, partial(with_socket, site))
    async with web_servers("a") as ports, site.running(text):
        broken = write(site, lambda text: with_socket(site, text).replace("balance", "balnce"))
        async with balancing(site, **FLAGS, start_haproxy=False) as scene:
            await scene.join_server("a", ports["a"])
            await eventually_async(lambda: logged(caplog, "lb.refused"))
            assert site.config.read_bytes() == broken
            write(site)
            await scene.runs("a")
    assert "haproxy refuses its file: it could not be started again" in caplog.text


@pytest.mark.trio
async def test_haproxy_starts_with_the_last_good_copy_and_the_invalid_file_stays(site: HAProxySite) -> None:
    write(site)
    async with web_servers("a") as ports:
        async with balancing(site, **FLAGS) as scene:
            await scene.join_server("a", ports["a"])
            await scene.runs("a")
            await eventually_async((site.directory / ".lb.good").exists)
        broken = write(site, lambda text: text.replace("balance", "balnce"))
        async with balancing(site, **FLAGS):

            async def serves() -> bool:
                return accepts_connections(HOST, site.port) and "200 OK" in await get(site)

            await eventually_async(serves)
            await eventually_async(lambda: site.config.read_bytes() == broken)
    [copy] = site.directory.glob("haproxy.cfg.invalid-*")
    assert copy.read_bytes() == broken


def command(site: HAProxySite, *more: str) -> list[str]:
    sockets = ["--master-socket", str(site.sockets.master), "--admin-socket", str(site.sockets.admin)]
    return [
        "run",
        "--config-path",
        str(site.config),
        "--bind",
        f"{HOST}:0",
        "--rpc-addr",
        "",
        *sockets,
        *more,
    ]


@pytest.mark.parametrize(
    ("old", "new", "flags", "message"),
    [
        ("balance", "balnce", ["--backend", "nodes", "--start-haproxy"], "unknown keyword 'balnce'"),
        ("", "", ["--backend", "nope"], "there is no backend 'nope': the file has nodes"),
        ("", "", ["--backend", "nodes", "--listen", ":80"], "--listen has no effect on"),
        ("", "", ["--backend", "nodes", "--template", "FILE"], "are the same file"),
        ("", "", [], "--backend NAME only adds servers to it"),
    ],
)
def test_unusable_setup_exits_with_code_2_and_changes_nothing(
    site: HAProxySite, capsys: pytest.CaptureFixture[str], old: str, new: str, flags: list[str], message: str
) -> None:
    text = write(site, lambda text: text.replace(old, new))
    assert gossip_lb(command(site, *(str(site.config) if flag == "FILE" else flag for flag in flags))) == 2
    assert message in capsys.readouterr().err
    assert site.config.read_bytes() == text


def test_deleted_file_is_not_replaced_by_one_without_the_user_lines(
    site: HAProxySite, capsys: pytest.CaptureFixture[str]
) -> None:
    (site.directory / ".lb.good").write_bytes(write(site) + f"    {BEGIN}\n    {END}\n".encode())
    site.config.unlink()
    assert gossip_lb(command(site, "--backend", "nodes")) == 2
    assert "is gone: restore it" in capsys.readouterr().err
    assert not site.config.exists()


def test_a_file_that_only_root_may_change_is_left_alone(site: HAProxySite) -> None:
    with TemporaryDirectory() as folder:
        config = Path(folder, "haproxy.cfg")
        config.write_bytes(write(site))
        Path(folder).chmod(0o555)
        child = os.fork()
        if not child:
            code = 1
            with suppress(BaseException):
                if os.geteuid() == 0:
                    os.setuid(65534)
                try:
                    prepare(lb_config(site, **FLAGS, config_path=str(config)))
                except ConfigError as error:
                    code = 0 if f"--template {config} --config-path OTHER" in str(error) else 2
            os._exit(code)
        assert os.waitstatus_to_exitcode(os.waitpid(child, 0)[1]) == 0
        Path(folder).chmod(0o755)


@pytest.mark.trio
async def test_plain_haproxy_cfg_can_be_a_read_only_template(site: HAProxySite) -> None:
    theirs = site.directory / "theirs.cfg"
    write(site)
    site.config.rename(theirs)
    theirs.chmod(0o444)
    async with web_servers("a") as ports, balancing(site, **FLAGS, template=str(theirs)) as scene:
        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        assert is_unedited_generated(site.config.read_bytes())
        fresh = theirs.read_text().replace("# since", "# again since")
        (site.directory / "new").write_text(fresh)
        (site.directory / "new").rename(theirs)
        await eventually_async(lambda: site.config.read_bytes().startswith(b"# again since"))
        await scene.runs("a")
    assert theirs.read_text() == fresh


@pytest.mark.trio
@pytest.mark.system
async def test_unmark_leaves_a_working_static_file(
    site: HAProxySite, capsys: pytest.CaptureFixture[str]
) -> None:
    text = write(site)
    async with web_servers("a") as ports:
        async with balancing(site, **FLAGS) as scene:
            await scene.join_server("a", ports["a"])
            await scene.runs("a")
            assert gossip_lb(["unmark", "--config-path", str(site.config)]) == 2
            assert "holds it" in capsys.readouterr().err
        assert gossip_lb(["unmark", "--config-path", str(site.config)]) == 0
        static = site.config.read_bytes()
        assert not has_managed_block(static)
        assert set(text.splitlines()) <= set(static.splitlines())
        async with site.running(static):
            assert "200 OK" in await get(site)
        assert gossip_lb(["unmark", "--config-path", str(site.config)]) == 1


def test_generated_file_stays_fully_generated(site: HAProxySite) -> None:
    site.config.write_bytes(site.content({}))

    def mode(**more: object) -> type:
        config = lb_config(site, **more)
        found = read_from_disk(ConfigFile(site.config, validator_of(config)))
        return type(choose_mode(config, found, None))

    assert mode(**FLAGS) is GeneratedConfig
    write(site)
    assert mode(**FLAGS) is InPlaceConfig
    assert mode(**FLAGS, take_over=True) is GeneratedConfig
    assert mode(backends=("web",)) is InPlaceConfig, "the default's name, but given"
    with pytest.raises(ConfigError, match="gossip-lb did not write it"):
        mode(listen=())
