"""Edits of the settings and of the operator's own file that the state machine does not make."""

import socket

import pytest
import trio

from gossip.errors import ConfigError
from lb.cli import run as gossip_lb
from lb.haproxy.config.managed_block import remove_managed_blocks
from lb.settings.loader import DEFAULT_TAGS, load_lb_config
from lb.settings.locations import load_location
from lb.system.file_watch import is_being_written
from tests.integration.lb.check_harness import failures
from tests.integration.lb.log_events import reasons
from tests.integration.lb.run_harness import balancing, lb_config, prepare
from tests.integration.lb.user_config_harness import FLAGS, get, write
from tests.support.certificates import issue
from tests.support.real_haproxy import HOST, HAProxySite, free_port, web_servers
from tests.support.waiting import Retry, eventually_async

pytestmark = pytest.mark.haproxy


def check(site: HAProxySite, capsys, text: str, *flags: str) -> tuple[int, list[str]]:
    (site.directory / "lb.toml").write_text(text)
    sockets = [f"--master-socket={site.sockets.master}", f"--admin-socket={site.sockets.admin}"]
    paths = [f"--config-path={site.config}", f"--lb-config={site.directory}/lb.toml"]
    code = gossip_lb(["check", "--start-haproxy", *sockets, *paths, *flags])
    output = capsys.readouterr()
    return code, [*failures(output.out.splitlines()), *output.err.splitlines()]


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ('bind = "198.51.100.5"', "198.51.100.5"),
        ('interface = "missing0"', "missing0"),
        ('advertise = "0.0.0.0"', "advertise"),
        (f'rpc_addr = "{HOST}:BUSY"', "already in use"),
        (f'http = "{HOST}:BUSY"', "already in use"),
        ('snapshot_path = "/no/such/snapshot"', "create the directory /no/such"),
        (f'tags = {{ a = "{"x" * 500}" }}', "tags"),  # they fit only without the load balancer's own tags
    ],
    ids=lambda value: value[:12],
)
def test_check_fails_if_the_agent_could_not_start(site: HAProxySite, capsys, line: str, reason: str) -> None:
    with socket.create_server((HOST, 0)) as busy:
        text = line.replace("BUSY", str(busy.getsockname()[1]))
        code, (problem,) = check(site, capsys, text, f"--listen={HOST}:{site.port}", "--stats-bind=")
    assert code != 0
    assert reason in problem


@pytest.mark.trio
@pytest.mark.usefixtures("agent_on_loopback")
async def test_check_fails_for_a_busy_port_in_the_own_file_and_for_its_deletion(site: HAProxySite, capsys):
    async def problems() -> str:
        return " ".join((await trio.to_thread.run_sync(check, site, capsys, "", "--backend=nodes"))[1])

    write(site)
    async with web_servers("a") as ports, balancing(site, **FLAGS) as scene:
        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        await eventually_async(site.config.with_name(".lb.good").exists)
        assert await problems() == ""
        write(site, lambda text: text.replace("    bind", f"    bind {HOST}:{ports['a']}\n    bind"))
        assert "address already in use" in await problems()
        assert "address already in use" in (await scene.reload(**FLAGS)).rejected
        site.config.unlink()
        assert "is gone: restore it" in await problems()
        assert "is gone: restore it" in (await scene.reload(**FLAGS)).rejected


@pytest.mark.needs("local_disk")
@pytest.mark.trio
async def test_a_file_is_not_replaced_while_its_writer_has_it_open(site: HAProxySite, caplog) -> None:
    text = write(site)
    async with web_servers("a") as ports, balancing(site, **FLAGS) as scene:
        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        with site.config.open("wb", buffering=0) as writer:
            writer.write(text)  # so far, the file only lacks the managed blocks
            assert is_being_written(site.config)
            assert "still writing" in (await scene.reload(**FLAGS)).rejected
            scene.balancer._applier.check_now()
            await eventually_async(lambda: "still writing" in str(reasons(caplog, "lb.refused")))
            writer.write(b"    http-response set-header X-End yes\n")

        async def has_the_end() -> bool:
            return "x-end: yes" in await get(site)

        await eventually_async(has_the_end)
        assert remove_managed_blocks(site.config.read_bytes()).startswith(text)


@pytest.mark.trio
async def test_a_server_line_that_an_edit_adds_replaces_the_managed_line(site: HAProxySite) -> None:
    write(site)
    async with web_servers("a") as ports, balancing(site, **FLAGS) as scene:
        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        write(site, lambda text: f"{text}    server mine {HOST}:{ports['a']}\n")
        await eventually_async(lambda: b"setenv" in site.config.read_bytes())
        await scene.runs("mine")
        assert [server.name for server in scene.balancer._controller.decisions.plan.servers] == ["mine"]


@pytest.mark.trio
async def test_a_reload_uses_another_certificate_directory(site: HAProxySite) -> None:
    port = free_port()

    def https(name: str) -> dict[str, object]:
        (site.directory / name).mkdir()
        (site.directory / name / "a.pem").write_bytes(issue(name).combined)
        return {"certificates": str(site.directory / name), "listen": f"{HOST}:{port}"}

    async with balancing(site, https=https("old.example")) as scene:
        await scene.runs()
        assert (await scene.reload(https=https("new.example"))).changed == ("https",)
        assert "new.example" in scene.balancer.current.site.certificates.names
        (site.directory / "new.example/b.pem").write_bytes(issue("added.example").combined)
        await eventually_async(lambda: b"added.example" in site.config.read_bytes())


@pytest.mark.trio
async def test_a_reload_that_the_agent_rejects_leaves_the_routes(site: HAProxySite) -> None:
    async with balancing(site) as scene:
        await scene.runs()
        before = scene.balancer.current.site
        scene.tags = {**DEFAULT_TAGS, "long": "x" * 512}
        assert "512" in (await scene.reload(routes={"a.example": "shop"})).rejected
        assert scene.balancer.current.site is before


@pytest.mark.trio
async def test_a_member_that_names_no_backend_moves_without_a_failed_request(site: HAProxySite) -> None:
    async def load() -> None:
        while True:
            assert "200 OK" in await get(site)
            await trio.sleep(0.01)

    async with web_servers("a") as ports, balancing(site, routes={"*": "old"}) as scene:
        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        async for attempt in Retry():
            with attempt:
                assert "200 OK" in await get(site)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(load)
            result = await scene.reload()
            nursery.cancel_scope.cancel()
        assert (result.changed, result.pending) == (("backends", "routes"), "")
        assert b"backend old" not in site.config.read_bytes()
        assert "200 OK" in await get(site)


@pytest.mark.trio
async def test_a_new_route_does_not_take_the_members_of_an_existing_route(site: HAProxySite) -> None:
    shop = {"shop.example": "shop"}
    both = {**shop, "api.example": "api"}
    async with web_servers("a") as ports, balancing(site, routes=shop) as scene:
        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        assert 'set backends = ["shop", "api"]' in (await scene.reload(routes=both)).rejected
        assert not (await scene.reload(routes=both, backends=("shop", "api"))).rejected
        assert [server.backend for server in scene.balancer._controller.decisions.plan.servers] == ["shop"]


def test_check_accepts_a_setting_that_a_flag_may_complete_except_in_the_service(site, capsys, monkeypatch):
    arguments = ('mdns_interface = "lo"', f"--listen={HOST}:{site.port}", "--stats-bind=")
    assert check(site, capsys, *arguments) == (0, [])
    monkeypatch.setenv("GOSSIP_SETTINGS_DIR", str(site.directory))
    assert check(site, capsys, *arguments)[0] == 2


def test_check_accepts_a_directory_that_systemd_creates(site: HAProxySite, capsys) -> None:
    text = 'snapshot_path = "/var/lib/gossip-lb/snapshot"'
    assert check(site, capsys, text, f"--listen={HOST}:{site.port}", "--stats-bind=") == (0, [])


@pytest.mark.trio
async def test_reload_says_that_a_frozen_haproxy_lacks_the_settings(site: HAProxySite, capsys) -> None:
    async def command(name: str) -> int:
        return await trio.to_thread.run_sync(gossip_lb, [name, f"--config-path={site.config}"])

    async with balancing(site) as scene:
        await scene.runs()
        await eventually_async(site.config.with_name(".lb.control").exists)
        assert await command("freeze") == 0
        scene.config = lb_config(site, health_check="/healthz")
        assert await command("reload") == 3
        assert "HAProxy does not run the new configuration yet" in capsys.readouterr().out


def test_an_unreadable_settings_directory_stops_only_a_start_that_would_lose_lines(
    site: HAProxySite, monkeypatch, capsys
) -> None:
    (site.directory / "loop").symlink_to("loop")  # unlike a mode, this stops root too
    monkeypatch.setenv("GOSSIP_SETTINGS_DIR", str(site.directory / "loop"))
    site.config.write_bytes(site.content({}))
    prepare(lb_config(site))
    with pytest.raises(ConfigError, match="cannot read the settings in"):
        prepare(lb_config(site, listen=(f"{HOST}:1",)))
    assert gossip_lb(["check", f"--config-path={site.config}", f"--master-socket={site.sockets.master}"]) == 1
    assert "FAIL  the settings can be read" in capsys.readouterr().out


def test_commands_find_the_load_balancer_in_invalid_toml(tmp_path) -> None:
    (tmp_path / "lb.toml").write_text('[lb]\nconfig_path = "/srv/haproxy.cfg" # mine\nmode = \n')
    assert load_location({}, tmp_path / "lb.toml", {}).config_path == "/srv/haproxy.cfg"


def test_a_single_value_is_a_list(tmp_path) -> None:
    def load(form: str):
        values = {"a": '":8080"', "b": '":6379"', "c": '"maxconn 5"', "d": '":8443"', "e": '"10.0.0.0/8"'}
        text = """[lb]
            listen = {a}
            allowed_networks = {e}
            backend.redis.tcp_listen = {b}
            haproxy.global_lines = {c}
            https.certificates = "/certificates"
            https.listen = {d}
        """
        (tmp_path / "lb.toml").write_text(text.format(**{k: form.format(v) for k, v in values.items()}))
        return load_lb_config({}, tmp_path / "lb.toml", {})

    assert load("{}") == load("[{}]")
