"""A load balancer with its agent, real peers and a real HAProxy, all in one process but HAProxy."""

import os
import pwd
import signal
from collections.abc import Iterator, Sequence
from contextlib import AbstractContextManager, AsyncExitStack, contextmanager
from functools import partial

import pytest
import trio

from gossip.agent.config.settings import AgentConfig
from gossip.errors import ConfigError
from lb.cli import run as gossip_lb
from lb.controller import _describe
from lb.embed import with_agent_listeners
from lb.haproxy.api.master import Processes
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.config.parser import configured_servers
from lb.haproxy.process.supervisor import Supervisor
from lb.haproxy.render.renderer import default_template
from lb.haproxy.sync.status import Blocker
from lb.policy.decision import Change, Reason
from lb.policy.plan import PlanConfig
from tests.integration.lb.log_events import logged, reasons
from tests.integration.lb.run_harness import balancing, lb_config, opened
from tests.support.forked import Forked
from tests.support.real_haproxy import HOST, HAProxySite, end_haproxy, free_port, is_alive, web_servers
from tests.support.site import BALANCER
from tests.support.waiting import eventually_async

pytestmark = pytest.mark.haproxy


@pytest.mark.trio
@pytest.mark.system
async def test_servers_follow_members_that_come_change_fail_and_leave(
    site: HAProxySite, caplog: pytest.LogCaptureFixture
) -> None:
    caplog.set_level("INFO")
    caplog.set_level("DEBUG", "haproxy")  # HAProxy's routine lines have this level
    async with web_servers("a", "b", "b later") as ports, balancing(site) as scene:
        await scene.runs()
        leaver = await scene.join_server("a", ports["a"])
        mover = await scene.join_server("b", ports["b"])
        await scene.join_server("c", 1)  # nobody listens there: HAProxy will agree that it is down
        await scene.join("stranger", role="database", port="1")
        await scene.runs("a", "b", "c")
        mover.driver.apply(
            lambda node, now: node.set_tags({"role": "backend", "port": str(ports["b later"])}, now)
        )
        await eventually_async(
            lambda: [p.port for p in configured_servers(site.config.read_bytes())][1] == ports["b later"]
        )
        leaver.request_leave()
        await scene.runs("b", "c")
        await eventually_async(lambda: any("a left" in reason for reason in reasons(caplog, "lb.swap")))
        scene.crash("c")
        await scene.runs("b")
        await eventually_async(lambda: any("c failed" in reason for reason in reasons(caplog, "lb.swap")))
    assert "Server web/a enters drain state" in caplog.text  # HAProxy's own words
    set_again = [r.server for r in logged(caplog, "lb.server") if r.state not in ("drain", "maint")]
    assert not set_again, "a server on its way out must not be set ready again"


@pytest.mark.trio
async def test_hostile_members_never_reach_the_file_and_are_logged_once(
    site: HAProxySite, caplog: pytest.LogCaptureFixture
) -> None:
    async with balancing(site) as scene:
        await scene.join("x;shutdown frontend http", role="backend", port="1")
        await scene.join("x#listen evil", role="backend", port="2")
        await scene.join("good", role="backend", port="3\n bind *:1")
        await eventually_async(lambda: len(scene.servers()) == 2)
        await eventually_async(lambda: "member ignored" in caplog.messages)
        text = site.config.read_text()
        await scene.haproxy.processes()
    assert "evil" not in text.replace("x-listen-evil-", "")
    assert "shutdown frontend" not in text
    assert "bind *:1" not in text
    assert [r.member for r in caplog.records if r.getMessage() == "member ignored"] == ["good"]
    renamed = [r.server for r in caplog.records if r.getMessage() == "member renamed"]
    assert len(renamed) == len(set(renamed)) == 2


@pytest.mark.trio
@pytest.mark.system
async def test_own_listeners_are_no_servers(site: HAProxySite, caplog: pytest.LogCaptureFixture) -> None:
    page = free_port()
    async with balancing(site, stats_bind=f"127.0.0.1:{page}") as scene:
        await scene.join_server("loop", site.port)
        await scene.join_server("good", 1)
        await scene.runs("good")
    reasons = {r.member: r.reason for r in caplog.records if hasattr(r, "member") and hasattr(r, "reason")}
    assert reasons["loop"] == "address is a listener of this load balancer"


def test_agents_own_endpoints_are_no_servers() -> None:
    config = AgentConfig(node_name="x", bind="10.0.0.1", advertise="10.0.0.2", rpc_addr="10.0.0.1:7373")
    assert with_agent_listeners(config, PlanConfig()).own_listeners == {
        *(("10.0.0.1", 7946), ("10.0.0.2", 7946), ("10.0.0.1", 7373))
    }
    config = AgentConfig(node_name="x", bind="[::]:1", rpc_addr="unix:/x")
    assert with_agent_listeners(config, PlanConfig()).own_listeners == {("::", 1)}


@pytest.mark.trio
@pytest.mark.system
async def test_servers_of_the_template_are_not_taken_for_members(site: HAProxySite) -> None:
    template = site.directory / "t.j2"
    own = "backend {{ backend.name }}\n    server static 127.0.0.1:9\n"
    template.write_text(default_template().replace("backend {{ backend.name }}\n", own))
    for _ in range(2):  # the second time there is a file with that server
        async with balancing(site, template=str(template)) as scene:
            await scene.join_server("a", 1)
            await scene.runs("a", "static")


TEMPLATE_THAT_FAILS_WITH_SERVERS = "{% for s in backends[0].servers %}{{ s.nonsense }}{% endfor %}"


async def refusal(site: HAProxySite, caplog: pytest.LogCaptureFixture, template: str) -> str:
    """Let a server join under `template`; return why the result was refused, file and worker untouched."""
    path = site.directory / "t.j2"
    path.write_text(template)
    async with balancing(site, template=str(path)) as scene:
        await scene.runs()
        before = (site.config.read_bytes(), await ask_master(site))
        await scene.join_server("a", 1)
        await eventually_async(lambda: logged(caplog, "lb.refused"))
        assert (site.config.read_bytes(), await ask_master(site)) == before
        assert scene.balancer._applier.status.blocker is Blocker.RENDER_FAILED
    return reasons(caplog, "lb.refused")[0]


@pytest.mark.trio
@pytest.mark.parametrize(
    ("addition", "words"),
    [
        (TEMPLATE_THAT_FAILS_WITH_SERVERS, "cannot render the template"),
        ("{% for s in backends[0].servers %}    acl x{{ s.name }} always_true\n{% endfor %}", "line"),
    ],
)
async def test_template_error_leaves_file_and_worker_and_says_why(
    site: HAProxySite, caplog: pytest.LogCaptureFixture, addition: str, words: str
) -> None:
    assert words in await refusal(site, caplog, default_template() + addition)


@pytest.mark.trio
async def test_old_file_is_kept_until_gossip_says_something_else(site: HAProxySite) -> None:
    async with web_servers("a") as ports:
        site.config.write_bytes(site.content({"a": ports["a"], "gone": 2}))
        async with balancing(site, settle_max=3.0) as scene:
            await eventually_async(lambda: scene.balancer._core.history.entries())
            first = scene.balancer._core.history.entries()[0]
            assert b"server gone " in scene.balancer._core.history.content(first)
            await scene.join_server("a", ports["a"])
            await scene.runs("a")


@pytest.mark.trio
async def test_damaged_file_is_repaired_at_the_start(site: HAProxySite) -> None:
    good = site.content({"a": 1})
    (site.directory / ".lb.good").write_bytes(good)
    site.config.write_bytes(good[:300])
    async with balancing(site) as scene:
        await eventually_async(lambda: scene.servers() == ["a"])


def foreign_file(site: HAProxySite) -> bytes:
    """A file as a person writes it, with a server of its own."""
    return f"""# hand-written by ops
global
    stats socket {site.sockets.admin} mode 660 level admin expose-fd listeners
    user nobody
    maxconn 321
defaults
    mode http
    timeout connect 1s
    timeout client 17s
    timeout server 1s
frontend f
    bind {HOST}:{site.port}
    default_backend web
backend web
    server mine {HOST}:1
""".encode()


def test_file_of_somebody_else_is_refused(site: HAProxySite, capsys: pytest.CaptureFixture[str]) -> None:
    foreign = foreign_file(site)
    site.config.write_bytes(foreign)
    assert gossip_lb(command(site)) == 2
    assert "gossip-lb did not write it (--take-over keeps it as" in capsys.readouterr().err
    assert site.config.read_bytes() == foreign


@pytest.mark.trio
@pytest.mark.system
async def test_take_over_keeps_the_original_until_there_is_a_server_and_as_a_copy(site: HAProxySite) -> None:
    foreign = foreign_file(site)
    site.config.write_bytes(foreign)
    async with balancing(site, take_over=True) as scene:
        await eventually_async(scene.haproxy.processes)
        assert site.config.read_bytes() == foreign
        await scene.join_server("a", 1)
        await scene.runs("a")
        text = site.config.read_text()
        assert all(line in text for line in ("maxconn 321", "user nobody", "timeout client 17s"))
    assert [path.read_bytes() for path in site.directory.glob("haproxy.cfg.bak-*")] == [foreign]
    async with balancing(site) as scene:  # what was carried over stays, without the flag as well
        await scene.join_server("b", 1)
        await eventually_async(lambda: "b" in scene.servers())
        assert "maxconn 321" in site.config.read_text()


@pytest.mark.trio
@pytest.mark.needs("root")
@pytest.mark.system
async def test_workers_do_not_run_as_root(site: HAProxySite, monkeypatch: pytest.MonkeyPatch) -> None:
    # HAProxy is only unpacked, so its own account does not exist. Every Debian system has this one.
    monkeypatch.setattr("lb.haproxy.process.inspection.NAME", "daemon")
    async with balancing(site) as scene:
        await scene.runs()
        worker = (await ask_master(site)).worker
        status = await trio.Path(f"/proc/{worker}/status").read_text()
        assert f"Uid:\t{pwd.getpwnam('daemon').pw_uid}\t" in status


@pytest.mark.trio
@pytest.mark.parametrize("is_supervised", [True, False], ids=["supervised", "attached"])
async def test_outage_is_logged_counted_and_logged_when_it_is_over(
    site: HAProxySite, caplog: pytest.LogCaptureFixture, monkeypatch: pytest.MonkeyPatch, is_supervised: bool
) -> None:
    start = Supervisor._start

    async def start_once_the_outage_is_logged(supervisor: Supervisor) -> object:
        await eventually_async(lambda: logged(caplog, "lb.outage"))
        return await start(supervisor)

    async with AsyncExitStack() as stack:
        if not is_supervised:
            await stack.enter_async_context(site.running(site.content({})))
        scene = await stack.enter_async_context(balancing(site, start_haproxy=is_supervised))
        await scene.runs()
        assert logged(caplog, "lb.outage") == []
        if not is_supervised:  # only checks can detect this outage, and they can miss a quick restart
            monkeypatch.setattr(Supervisor, "_start", start_once_the_outage_is_logged)
        os.kill((await ask_master(site)).master, signal.SIGKILL)
        await eventually_async(lambda: logged(caplog, "lb.outage"))
        await eventually_async(lambda: logged(caplog, "lb.outage_over"))
    (outage,), (over,) = logged(caplog, "lb.outage"), logged(caplog, "lb.outage_over")
    assert (outage.levelname, outage.outages, over.outages) == ("ERROR", 1, 1)
    assert over.duration >= 0


@pytest.mark.trio
@pytest.mark.parametrize("panel", ["_supervisor", "_applier", "_controller", "_outages"])
@pytest.mark.system
async def test_bug_in_one_task_ends_neither_haproxy_nor_the_others(
    site: HAProxySite, caplog: pytest.LogCaptureFixture, panel: str
) -> None:
    async with web_servers("a") as ports, balancing(site) as scene:
        await scene.runs()
        before = await ask_master(site)
        part = type(getattr(scene.balancer, panel))
        failing = trio.Event()

        async def fail(*_arguments: object) -> None:
            failing.set()
            raise ZeroDivisionError

        with pytest.MonkeyPatch.context() as patched:
            patched.setattr(part, STEPS[panel], fail)
            scene.balancer._applier.check_now()
            scene.balancer._controller._trigger.request()
            if panel == "_supervisor":
                os.kill(before.master, signal.SIGKILL)  # its next step is a start
            with trio.fail_after(60):
                # A reload makes the monitor check HAProxy, but only if it is already connected to the master.
                while panel == "_outages" and not failing.is_set():
                    os.kill((await ask_master(site)).master, signal.SIGUSR2)
                    with trio.move_on_after(1.0):
                        await failing.wait()
                await failing.wait()
        await eventually_async(lambda: "this is a bug" in caplog.text)
        await scene.join_server("a", ports["a"])
        await scene.runs("a")
        if panel != "_supervisor":
            assert (await ask_master(site)).master == before.master


STEPS = {
    "_supervisor": "_find_or_start",
    "_applier": "_run_round",
    "_controller": "_pass_on",
    "_outages": "_check",
}


@pytest.mark.trio
async def test_haproxy_that_does_not_exist_is_found_out_before_gossip_begins(site: HAProxySite) -> None:
    config = lb_config(site, haproxy_binary="/no/such/haproxy", validate_command=("true", "{file}"))
    with pytest.raises(ConfigError, match=r"cannot start /no/such/haproxy: no such program"):
        await opened(config).__aenter__()


@pytest.mark.trio
async def test_loopback_members_are_for_agents_on_loopback_only(site: HAProxySite) -> None:
    def seeds_for(bind: str) -> bool:
        return with_agent_listeners(AgentConfig(node_name="x", bind=bind), PlanConfig()).allow_loopback

    assert [seeds_for(b) for b in ("127.0.0.1", "[::1]:1", "localhost", "0.0.0.0", "example.org")] == [
        True,
        True,
        True,
        False,
        False,
    ]


@pytest.mark.trio
async def test_nothing_is_left_locked_when_the_start_fails(site: HAProxySite) -> None:
    with pytest.raises(Exception, match="false refused"):
        await opened(lb_config(site, validate_command=("false", "{file}"))).__aenter__()
    async with opened(lb_config(site)):
        with pytest.raises(ConfigError, match="holds it"):
            await opened(lb_config(site)).__aenter__()


def test_reasons_stay_short() -> None:
    changes = [Change(f"m{number}", Reason.ARRIVED) for number in range(7)]
    assert _describe(changes) == "m0 arrived, m1 arrived, m2 arrived, m3 arrived, m4 arrived and 2 more"
    assert _describe([Change("a", Reason.REPLACED, "b")]) == "a replaced by b"


# --- as a process -------------------------------------------------------------------------------------------


def command(site: HAProxySite, *more: str) -> list[str]:
    return [
        *("run", "--start-haproxy", "--config-path", str(site.config), "--listen", f"{HOST}:{site.port}"),
        *("--stats-bind", "", "--master-socket", str(site.sockets.master)),
        *("--admin-socket", str(site.sockets.admin), "--node", "lb", "--bind", f"{HOST}:{free_port()}"),
        *("--rpc-addr", "", "--profile", "local", "--stop-haproxy-on-exit", *more),
    ]


def process(site: HAProxySite, *more: str) -> AbstractContextManager[Forked]:
    return started(site, command(site, *more))


@contextmanager
def started(site: HAProxySite, arguments: Sequence[str]) -> Iterator[Forked]:
    with Forked([*BALANCER, *arguments], site.directory / "log") as running:
        try:
            yield running
        finally:
            running.kill()


async def ask_master(site: HAProxySite) -> Processes:
    """Ask until there is an answer: after a reload the master is away for a moment."""
    found: list[Processes] = []

    async def answers() -> bool:
        processes = await site.haproxy.processes()
        found.extend([processes] if processes else [])
        return bool(found)

    await eventually_async(answers)
    return found[0]


async def is_ready(site: HAProxySite) -> bool:
    content = site.config.read_bytes() if site.config.exists() else b""
    return bool(content) and await site.haproxy.describe_mismatch(parse_config(content)) == ""


@pytest.mark.trio
@pytest.mark.system
async def test_killed_agent_leaves_haproxy_serving_and_its_successor_adopts_it(site: HAProxySite) -> None:
    with process(site) as first:
        await eventually_async(partial(is_ready, site))
        master = (await ask_master(site)).master
        first.kill()
        await trio.to_thread.run_sync(first.wait)
    assert (await ask_master(site)).master == master
    with process(site) as second:
        await eventually_async(
            lambda: b"adopted the running haproxy" in (site.directory / "log").read_bytes()
        )
        assert (await ask_master(site)).master == master
        await eventually_async(lambda: b"haproxy supervised" in (site.directory / "log").read_bytes())
        second.send_signal(signal.SIGTERM)
        assert await trio.to_thread.run_sync(partial(second.wait, 60)) == 0
    assert await site.haproxy.processes() is None
    assert not is_alive(master)


def log_of(site: HAProxySite) -> str:
    return (site.directory / "log").read_text("utf-8", "replace")


@pytest.mark.trio
@pytest.mark.system
async def test_haproxy_goes_on_serving_after_a_leave_until_it_is_told_to_stop(
    site: HAProxySite, capsys: pytest.CaptureFixture[str]
) -> None:
    flags = [flag for flag in command(site) if flag != "--stop-haproxy-on-exit"]
    stop = ["stop-haproxy", "--config-path", str(site.config), "--master-socket", str(site.sockets.master)]
    with started(site, flags) as running:
        await eventually_async(lambda: "haproxy supervised" in log_of(site))
        assert await trio.to_thread.run_sync(gossip_lb, stop) == 2
        assert f"process {running.pid} holds it" in capsys.readouterr().err
        running.terminate()
        assert await trio.to_thread.run_sync(partial(running.wait, 60)) == 0
    assert "haproxy keeps serving" in log_of(site)
    master = (await ask_master(site)).master
    assert await trio.to_thread.run_sync(gossip_lb, stop) == 0
    assert capsys.readouterr().out == f"stopped haproxy process {master}\n"
    assert not is_alive(master)
    assert await trio.to_thread.run_sync(gossip_lb, stop) == 1
    assert "no haproxy that gossip-lb started" in capsys.readouterr().out


@pytest.mark.trio
@pytest.mark.system
async def test_reload_signal_applies_the_template_and_names_what_needs_a_restart(site: HAProxySite) -> None:
    config, template = site.directory / "lb.toml", site.directory / "t.j2"
    template.write_text(default_template())
    config.write_text(f'[lb]\ntemplate = "{template}"\n')
    with process(site, "--lb-config", str(config)) as running:
        await eventually_async(partial(is_ready, site))
        master = (await ask_master(site)).master
        template.write_text("{% if %}")
        running.send_signal(signal.SIGHUP)
        await eventually_async(lambda: "cannot reload the configuration" in log_of(site))
        template.write_text(default_template().replace("retries 3", "retries 2"))
        config.write_text(f'[lb]\ntemplate = "{template}"\nmin_reload_interval = "0s"\nrole = "other"\n')
        running.send_signal(signal.SIGHUP)
        await eventually_async(lambda: "retries 2" in site.config.read_text())
        await eventually_async(partial(is_ready, site))
        assert "restart to apply" in log_of(site)
        assert "keys=role" in log_of(site)
        assert (await ask_master(site)).master == master
        running.kill()
        end_haproxy(await ask_master(site))


@pytest.mark.trio
async def test_reload_signal_applies_routes_and_new_backends(site: HAProxySite) -> None:
    config = site.directory / "lb.toml"
    config.write_text('[lb]\nmin_reload_interval = "0s"\n[lb.routes]\n"*" = "web"\n"a.example" = "api"\n')
    with process(site, "--lb-config", str(config)) as running:
        await eventually_async(partial(is_ready, site))
        config.write_text(config.read_text().replace("a.example", "b.example"))
        running.send_signal(signal.SIGHUP)
        await eventually_async(lambda: "\nroute:b.example: api\n" in site.config.read_text())
        config.write_text(config.read_text().replace("api", "new"))
        running.send_signal(signal.SIGHUP)
        await eventually_async(lambda: "\nbackend new\n" in site.config.read_text())
        await eventually_async(partial(is_ready, site))
        await eventually_async(lambda: log_of(site).count("changed=backends,routes") == 1)
        await eventually_async(lambda: "\nbackend api\n" not in site.config.read_text())
        before = site.config.read_bytes()
        config.write_text(config.read_text() + '"c.example" = "web"\n[lb.backend.new]\nbalance = "best"\n')
        running.send_signal(signal.SIGHUP)
        await eventually_async(lambda: "balance 'best': use one of" in log_of(site))
        assert site.config.read_bytes() == before
        running.kill()
        end_haproxy(await ask_master(site))


@pytest.mark.trio
@pytest.mark.system
async def test_signal_that_is_meant_for_haproxy_does_no_harm(site: HAProxySite) -> None:
    with process(site) as running:
        await eventually_async(partial(is_ready, site))
        running.send_signal(signal.SIGUSR2)
        await eventually_async(lambda: "SIGUSR2: checking file and worker" in log_of(site))
        assert running.poll() is None
        running.kill()
        end_haproxy(await ask_master(site))


@pytest.mark.trio
@pytest.mark.system
async def test_reload_signal_and_log_level_are_obeyed(site: HAProxySite) -> None:
    config_file = site.directory / "agent.toml"
    config_file.write_text('log_level = "warn"\n')
    with process(site, "--config-file", str(config_file)) as running:
        await eventually_async(partial(is_ready, site))
        config_file.write_text('log_level = "info"\n')
        running.send_signal(signal.SIGHUP)
        await eventually_async(lambda: b"configuration reloaded" in (site.directory / "log").read_bytes())
        running.kill()
        end_haproxy(await ask_master(site))


@pytest.mark.parametrize(
    ("more", "code", "words"),
    [
        (["--bind", "999.0.0.1"], 1, "cannot use bind address 999.0.0.1"),
        (["--profile", "moon"], 2, "--profile: expected one of lan, wan, local, got 'moon'"),
        (["--master-socket", "relative"], 2, "master_socket 'relative'"),
        (["--validate-command", "true"], 2, "it needs {file}"),
        (["--validate-command", "false {file}"], 1, "false refused"),
        (["--no-such-flag"], 2, "unknown flag --no-such-flag"),
        (["--config-path", "/no/such/dir/haproxy.cfg"], 2, "is not a directory"),
        (["--admin-socket", "/no/such/a.sock"], 2, "create the directory /no/such"),
        (["--lb-config", "/no/such.toml"], 2, "cannot read configuration"),
    ],
)
def test_wrong_start_is_one_line_and_an_exit_code(
    site: HAProxySite, capsys: pytest.CaptureFixture[str], more: list[str], code: int, words: str
) -> None:
    assert gossip_lb([*command(site), *more]) == code
    error = capsys.readouterr().err
    assert words in error.lower() or words in error
    assert error.count("\n") == 1


def test_template_with_a_syntax_error_is_a_configuration_error(
    site: HAProxySite, capsys: pytest.CaptureFixture[str]
) -> None:
    template = site.directory / "t.j2"
    template.write_text("{% if %}")
    assert gossip_lb([*command(site), "--template", str(template)]) == 2
    assert "cannot read the template: line 1" in capsys.readouterr().err


@pytest.mark.trio
async def test_a_template_that_fails_with_servers_does_not_replace_one_that_works(site: HAProxySite) -> None:
    template = site.directory / "t.j2"
    template.write_text(default_template())
    async with balancing(site, template=str(template)) as scene:
        for mistake in (("server.address", "server.adress"), ("}} check\n", "}} check fall 0\n")):
            template.write_text(default_template().replace(*mistake))
            assert "template" in (await scene.reload(template=str(template))).rejected
        await scene.join_server("a", 1)
        await scene.runs("a")
