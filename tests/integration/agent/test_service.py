"""An agent's lifecycle: startup, joining, leaving, background tasks, signals and reloads."""

import itertools
import logging
import os
import signal
import socket
import threading
import time
from contextlib import contextmanager

import pytest
import trio

from gossip.agent import service, startup, supervise
from gossip.agent.agent import EXIT_FAILED, EXIT_LEFT, EXIT_USAGE, Extension
from gossip.agent.config.settings import LEAVE_TIMEOUT, AgentConfig
from gossip.agent.node import join as joining
from gossip.agent.service import main, run
from gossip.errors import ConfigError, StartError
from gossip.serf.effects import JoinEnded
from gossip.serf.node import SerfNode
from gossip.serf.queries import QueryRequest
from gossip.serving.log.exceptions import BugReporter
from tests.integration.agent.harness import eventually, join, running, statuses, where
from tests.support.waiting import TIMEOUT

KEY = "AAECAwQFBgcICQoLDA0ODw=="


def config(name, host, **settings):
    return AgentConfig(
        **{"node_name": name, "bind": f"{host}:0", "profile": "local", "rpc_addr": ""} | settings
    )


async def exit_code_of(settings, *tasks):
    """Run an agent to its end and return its exit code."""
    with trio.fail_after(TIMEOUT):
        return await run(settings, Extension(tasks=tasks), handle_signals=False)


def messages(caplog, level=logging.INFO):
    return [record.getMessage() for record in caplog.records if record.levelno >= level]


# --- starting ---------------------------------------------------------------------------------------------


async def test_peers_learn_the_advertised_address():
    async with running("a", "127.1.30.1", advertise="127.1.30.99") as a:
        assert str(a.driver.node.members()[0].address) == "127.1.30.99:7946"  # as by Serf
    async with running("a", "127.1.30.1", advertise="127.1.30.99:0") as a:
        assert a.driver.node.members()[0].address.port == where(a).port
    async with running("a", "127.1.30.1", advertise="127.1.30.99:5") as a:
        assert a.driver.node.members()[0].address.port == 5


async def test_listening_everywhere_advertises_an_address_of_this_machine(monkeypatch, caplog):
    monkeypatch.setattr(startup, "interface_addresses", lambda: [("lo", "127.0.0.1"), ("eth0", "10.9.8.7")])
    async with running("a", "127.1.30.2", bind="0.0.0.0:0") as a:
        assert a.driver.node.members()[0].address.host == "10.9.8.7"
    monkeypatch.setattr(startup, "interface_addresses", lambda: [("lo", "127.0.0.1")])
    async with running("a", "127.1.30.2", bind="0.0.0.0:0") as a:
        assert a.driver.node.members()[0].address.host == "127.0.0.1"
    assert any("no private address found" in text for text in messages(caplog, logging.WARNING))


async def test_advertising_a_link_local_address_causes_a_warning(caplog):
    async with running("a", "127.1.30.3", advertise="fe80::1"):
        pass
    assert any("a link-local address is announced" in text for text in messages(caplog, logging.WARNING))


async def test_seed_without_a_port_uses_the_bind_port_and_logs_a_hint(caplog):
    async with running("a", "127.1.30.4", retry_join=("127.1.30.5",)) as a:
        await eventually(lambda: "join failed: retrying" in messages(caplog), "the attempt to fail")
        port = where(a).port
    (line,) = [record for record in caplog.records if record.getMessage() == "join failed: retrying"]
    assert line.levelno == logging.INFO  # the seed may be starting, too
    assert f"dial tcp 127.1.30.5:{port}" in line.reason
    assert f"{port}, as in Serf: did you mean 127.1.30.5:7946?" in line.remedy


async def test_a_ready_agent_knows_the_cluster_of_its_seed(monkeypatch):
    """Otherwise a script that restarts agents one at a time would continue too early."""
    monkeypatch.setattr("gossip.agent.tasks.startup_join.FIRST_JOIN", TIMEOUT)
    async with (
        running("a", "127.1.30.60") as a,
        running("b", "127.1.30.61", retry_join=(str(where(a)),)) as b,
    ):
        assert statuses(b) == {"a": "alive", "b": "alive"}


async def test_a_seed_that_does_not_answer_delays_readiness_by_a_second_at_most(autojump_clock):
    async def be_silent(_: trio.SocketStream) -> None:
        await trio.sleep_forever()

    async with trio.open_nursery() as nursery:
        [listener] = await trio.open_tcp_listeners(0, host="127.1.30.62")
        nursery.start_soon(trio.serve_listeners, be_silent, [listener])
        start = trio.current_time()
        seed = f"127.1.30.62:{listener.socket.getsockname()[1]}"
        async with running("a", "127.1.30.63", retry_join=(seed,)):
            assert trio.current_time() - start < 1.1
        nursery.cancel_scope.cancel()


async def test_member_behind_nat_is_logged_with_the_remedy(caplog):
    """This is like an agent in a container on another host: it joins, but is unreachable."""
    text = "member does not answer at the address that it announces"
    async with running("a", "127.1.30.6") as a, running("b", "127.1.30.7", advertise="127.1.30.8:5") as b:
        await join(b, a)
        await eventually(lambda: text in messages(caplog), "the warning")
    line = next(record for record in caplog.records if record.getMessage() == text)
    assert (line.member, line.source) == ("b", "127.1.30.7")
    assert "--advertise 127.1.30.7" in line.remedy


@pytest.mark.parametrize(
    ("settings", "warned"), [({}, True), ({"encrypt_key": KEY}, False), ({"bind": "127.1.30.2:0"}, False)]
)
async def test_unencrypted_gossip_beyond_loopback_is_a_warning(caplog, settings, warned):
    async with running("a", "127.1.30.2", **{"bind": "0.0.0.0:0"} | settings):
        pass
    lines = messages(caplog, logging.WARNING)
    assert any(line.startswith("gossip is not encrypted") for line in lines) is warned


async def test_failing_drain_is_logged_and_the_leave_continues(caplog):
    async def fail():
        raise ZeroDivisionError

    async with running("a", "127.1.30.27") as a:
        a.before_finish_leave = fail
        await a.leave()
        assert a.driver.leave_finished.is_set()
    assert "this is a bug: please report it" in messages(caplog)


async def test_an_interface_gives_the_address_to_listen_on():
    async with running("a", "127.1.30.3", bind="0.0.0.0:0", interface="lo") as a:
        assert where(a).host == "127.0.0.1"


async def test_an_rpc_open_to_other_machines_is_a_warning(monkeypatch, caplog):
    async with running("a", "127.1.30.4", rpc_addr="0.0.0.0:0"):
        pass
    assert "rpc is open to other machines without a token (--rpc-auth)" in messages(caplog, logging.WARNING)


@pytest.mark.parametrize(
    ("settings", "reason"),
    [
        ({"bind": "192.0.2.99:1"}, "not an address of this machine"),
        ({"bind": "none.invalid:1"}, "cannot use bind address none.invalid: lookup none.invalid"),
        ({"advertise": "none.invalid"}, "cannot use advertise address none.invalid"),
        ({"rpc_addr": "192.0.2.99:1"}, "cannot bind rpc tcp 192.0.2.99:1"),
    ],
)
async def test_startup_failure_is_one_clear_line(monkeypatch, settings, reason):
    async def lookup_fails(host, _port):
        await trio.lowlevel.checkpoint()
        raise OSError(f"lookup {host}: no such host")

    if any("none.invalid" in value for value in settings.values()):
        real = startup.resolve
        monkeypatch.setattr(
            startup,
            "resolve",
            lambda host, port: (lookup_fails if host == "none.invalid" else real)(host, port),
        )
    with pytest.raises(StartError, match=reason.replace(".", r"\.")):
        await exit_code_of(config("a", "127.1.30.5", **settings))


async def test_interface_that_is_down_is_not_a_config_error(monkeypatch):
    monkeypatch.setattr(startup, "interface_addresses", list)
    with pytest.raises(StartError, match="interface 'lo' has no address to listen on"):
        await exit_code_of(config("a", "127.1.30.5", bind="0.0.0.0:0", interface="lo"))


@pytest.mark.parametrize("bind", ["127.1.30.5:0", "0.0.0.0:0"])
async def test_missing_interface_is_not_a_config_error(bind):
    with pytest.raises(StartError, match="interface 'none0' does not exist on this machine"):
        await exit_code_of(config("a", "127.1.30.5", bind=bind, interface="none0"))


# --- joining ----------------------------------------------------------------------------------------------


@pytest.fixture
def quick_retries(monkeypatch):
    """Retry a join sooner than the settings allow."""
    keep_joining = SerfNode.keep_joining
    monkeypatch.setattr(
        SerfNode, "keep_joining", lambda *args, **options: keep_joining(*args, **options | {"interval": 0.01})
    )


async def test_failed_join_stops_the_agent(caplog):
    seeds = ("127.1.30.6:1", "127.1.30.6:2")
    assert await exit_code_of(config("a", "127.1.30.7", start_join=seeds)) == EXIT_FAILED
    assert "cannot join the cluster: no seed answered" in messages(caplog, logging.ERROR)
    assert messages(caplog).count("join failed") == 2


async def test_successful_join_makes_the_agent_ready(caplog):
    reading, writing = os.pipe()
    async with running("a", "127.1.30.8") as a:
        seeds = (str(where(a)), "127.1.30.9:1")
        async with running("b", "127.1.30.10", start_join=seeds, ready_fd=writing) as b:
            await eventually(lambda: statuses(a) == {"a": "alive", "b": "alive"}, "b to be in")
            assert b.ready.is_set()
    assert os.read(reading, 10) == b"\n"
    os.close(reading)
    assert "joined" in messages(caplog)


@pytest.mark.usefixtures("quick_retries")
async def test_retry_join_continues_until_another_member_responds(monkeypatch, caplog):
    resolved = []
    real = joining.SeedResolver.resolve

    async def counting_resolve(resolver, seed):
        resolved.append(seed)
        return await real(resolver, seed)

    monkeypatch.setattr(joining.SeedResolver, "resolve", counting_resolve)
    with socket.socket() as free:
        free.bind(("127.1.30.11", 0))
        port = free.getsockname()[1]
    seeds = (f"127.1.30.11:{port}",)
    async with running("a", "127.1.30.12", retry_join=seeds) as a:
        await eventually(lambda: len(resolved) >= 2, "two attempts")
        async with running("b", "127.1.30.11", bind=f"127.1.30.11:{port}"):
            await eventually(lambda: statuses(a) == {"a": "alive", "b": "alive"}, "b to be found")
            await eventually(lambda: "joined" in messages(caplog), "the log to say so")


@pytest.mark.usefixtures("quick_retries")
async def test_retry_join_stops_after_the_maximum_attempts(caplog):
    with socket.socket() as free:
        free.bind(("127.1.30.13", 0))
        nobody = f"127.1.30.13:{free.getsockname()[1]}"
        settings = config("a", "127.1.30.12", retry_join=(nobody,), retry_max_attempts=2)
        assert await exit_code_of(settings) == EXIT_FAILED
    assert "cannot join the cluster: giving up" in messages(caplog, logging.ERROR)
    assert messages(caplog).count("join failed: retrying") == 1
    assert [record.attempts for record in caplog.records if hasattr(record, "attempts")] == [3]


@pytest.mark.usefixtures("quick_retries")
async def test_first_agent_in_a_shared_seed_list_never_gives_up(caplog):
    with socket.socket() as free:
        free.bind(("127.1.30.13", 0))
        me = f"127.1.30.13:{free.getsockname()[1]}"
    retries = {"retry_join": (me,), "retry_max_attempts": 2}
    async with running("a", "127.1.30.13", bind=me, **retries) as a:
        ended = []
        a.driver.observers.append(
            lambda effects, _now: ended.extend(each for each in effects if isinstance(each, JoinEnded))
        )
        await eventually(lambda: len(ended) > 5, "more attempts")
        assert messages(caplog).count("join failed: retrying") == 1
        async with running("b", "127.1.30.12", **retries):
            await eventually(lambda: statuses(a) == {"a": "alive", "b": "alive"}, "b to come")
    assert {record.reason for record in caplog.records if hasattr(record, "reason")} == {
        "only this agent itself answered"
    }


@pytest.mark.usefixtures("quick_retries")
async def test_an_agent_that_leaves_stops_retrying():
    async with running("a", "127.1.30.14", retry_join=("127.1.30.6:1",)) as a:
        a.request_leave()
        with trio.fail_after(TIMEOUT):
            await a.wait_stopped()


# --- leaving ----------------------------------------------------------------------------------------------


async def test_a_requested_leave_ends_the_agent_with_success():
    async def leave(agent):
        agent.request_leave()
        await trio.lowlevel.checkpoint()

    assert await exit_code_of(config("a", "127.1.30.15"), leave) == EXIT_LEFT


async def test_the_drain_comes_between_the_intent_and_the_leave_broadcast():
    steps = []

    async def drain():
        await eventually(lambda: statuses(a)["b"] == "leaving", "the announcement")
        assert not b.driver.leave_finished.is_set()
        steps.append("drained")

    async with running("a", "127.1.30.16") as a, running("b", "127.1.30.17") as b:
        await join(b, a)
        await eventually(lambda: statuses(a) == {"a": "alive", "b": "alive"}, "two members")
        b.before_finish_leave = drain
        await b.leave()
        await eventually(lambda: statuses(a)["b"] == "left", "the leave broadcast")
    assert steps == ["drained"]


async def test_leave_stays_within_its_budget_despite_a_slow_drain(autojump_clock):
    async with running("a", "127.1.30.18") as a:
        a.before_finish_leave = trio.sleep_forever
        start = trio.current_time()
        await a.leave()
        assert trio.current_time() <= start + LEAVE_TIMEOUT
        assert a.driver.leave_finished.is_set()


async def test_hung_leave_times_out(autojump_clock, monkeypatch, caplog):
    monkeypatch.setattr("gossip.serf.node.SerfNode.finish_leave", lambda _node, _now: None)
    async with running("a", "127.1.30.19") as a:
        a.request_leave()
        await a.wait_stopped()
    assert "leave timed out: stopping anyway" in messages(caplog)


async def test_background_tasks_run_as_long_as_the_agent():
    ended = []

    async def task(agent):
        try:
            agent.stop()
            await trio.sleep_forever()
        finally:
            ended.append(agent.driver.node.name)

    assert await exit_code_of(config("a", "127.1.30.20"), task) == EXIT_LEFT
    assert ended == ["a"]


async def test_failed_background_task_is_restarted(caplog, monkeypatch):
    monkeypatch.setattr(supervise, "FIRST_BACKOFF", 0.001)
    starts = []

    async def fragile(_agent):
        starts.append(trio.current_time())
        if len(starts) < 3:
            async with trio.open_nursery():
                raise ZeroDivisionError
        await trio.sleep_forever()

    async with running("a", "127.1.30.23", tasks=(fragile,)) as a:
        await eventually(lambda: len(starts) == 3, "the third start")
        assert statuses(a) == {"a": "alive"}
    (line,) = [record for record in caplog.records if record.levelno == logging.ERROR]
    assert line.exc_info[0] is ZeroDivisionError
    assert line.place.endswith("fragile")


async def test_background_task_restarts_back_off_up_to_a_maximum(autojump_clock):
    starts = []

    async def broken(_host):
        starts.append(trio.current_time())
        await trio.lowlevel.checkpoint()
        raise KeyError

    with trio.move_on_after(600):
        await supervise.keep_running(broken, None, BugReporter())
    waits = [after - before for before, after in itertools.pairwise(starts)]
    assert waits[:4] == pytest.approx([1, 2, 4, 8])
    assert max(waits) == pytest.approx(supervise.MAX_BACKOFF)


async def test_backoff_is_reset_after_a_long_run(autojump_clock):
    starts = []

    async def steady(_host):
        starts.append(trio.current_time())
        await trio.sleep(supervise.STEADY_AFTER)
        raise KeyError

    with trio.move_on_after(600):
        await supervise.keep_running(steady, None, BugReporter())
    waits = {after - before - supervise.STEADY_AFTER for before, after in itertools.pairwise(starts)}
    assert waits == {supervise.FIRST_BACKOFF}


@pytest.mark.parametrize("error", [ConfigError("no template"), StartError("no haproxy")])
async def test_config_error_in_a_background_task_stops_the_agent(error):
    async def refuse(_agent):
        async with trio.open_nursery():
            raise error

    with pytest.raises(type(error), match=str(error)):
        await exit_code_of(config("a", "127.1.30.24"), refuse)


async def test_exception_in_an_observer_is_logged_and_the_agent_continues(caplog):
    seen = []

    def broken(_effects, _now):
        raise ZeroDivisionError

    def sound(effects, _now):
        seen.extend(effects)

    async with running("a", "127.1.30.25", observers=(broken, sound)) as a, running("b", "127.1.30.26") as b:
        await join(b, a)
        await eventually(lambda: len(statuses(a)) == 2, "two members")
    assert seen
    lines = [record for record in caplog.records if record.levelno == logging.ERROR]
    assert len(lines) == 1  # however often it raised
    assert lines[0].exc_info[0] is ZeroDivisionError


# --- signals ----------------------------------------------------------------------------------------------


async def signalled(*numbers, reload=None, task=None, **settings):
    """Run an agent that gets the signals, and return its exit code."""

    async def send(agent):
        await agent.ready.wait()
        for number in numbers:
            os.kill(os.getpid(), number)
            await trio.testing.wait_all_tasks_blocked(0.02)
        if task is not None:
            await task(agent)

    with trio.fail_after(TIMEOUT):
        return await run(config("a", "127.1.30.21", **settings), Extension(reload=reload, tasks=(send,)))


async def hold_and_signal(agent, *numbers):
    """Send signals while the agent's leave is held up. Return the event that lets the leave finish."""
    release = trio.Event()
    agent.before_finish_leave = release.wait
    for number in numbers:
        signal.raise_signal(number)
        await trio.testing.wait_all_tasks_blocked(0.02)
    return release


async def test_signals_within_a_second_are_one_signal(caplog, monkeypatch):
    monkeypatch.setattr(service, "SIGNAL_REPEAT", TIMEOUT)

    async def send(agent):
        (await hold_and_signal(agent, signal.SIGTERM, signal.SIGTERM, signal.SIGINT)).set()

    with trio.fail_after(TIMEOUT):
        assert await run(config("a", "127.1.30.22"), Extension(tasks=(send,))) == EXIT_LEFT
    assert "member left" in messages(caplog)


async def test_a_signal_after_more_than_a_second_exits_at_once(caplog, monkeypatch):
    monkeypatch.setattr(service, "SIGNAL_REPEAT", 0)

    async def send(agent):
        await hold_and_signal(agent, signal.SIGTERM, signal.SIGINT)

    with trio.fail_after(TIMEOUT):
        assert await run(config("a", "127.1.30.22"), Extension(tasks=(send,))) == EXIT_FAILED
    assert "member left" not in messages(caplog)
    assert "second signal: exiting without leaving" in messages(caplog)


async def test_one_signal_ends_an_agent_that_has_left_already():
    async def leave_and_send(agent):
        await agent.leave()
        os.kill(os.getpid(), signal.SIGTERM)

    with trio.fail_after(TIMEOUT):
        assert await run(config("a", "127.1.30.22"), Extension(tasks=(leave_and_send,))) == EXIT_LEFT


async def test_sighup_reloads_tags_and_log_level():
    fresh = config("a", "127.1.30.21", tags={"v": "2"}, log_level="DEBUG")

    async def look(agent):
        await eventually(lambda: agent.driver.node.tags == {"v": "2"}, "the new tags")
        assert agent.config.log_level == "DEBUG"
        assert logging.getLogger().level == logging.DEBUG
        agent.stop()
        await trio.lowlevel.checkpoint()

    assert await signalled(signal.SIGHUP, reload=lambda: fresh, task=look, tags={"v": "1"}) == EXIT_LEFT


async def test_drained_service_stays_drained_after_a_reload():
    fresh = config("a", "127.1.30.21", tags={"svc.web": "1", "v": "2"})

    async def look(agent):
        await eventually(lambda: agent.driver.node.tags == {"out.web": "1", "v": "2"}, "the new tags")
        agent.stop()

    tags = {"out.web": "1", "v": "1"}
    assert await signalled(signal.SIGHUP, reload=lambda: fresh, task=look, tags=tags) == EXIT_LEFT


async def test_reload_can_add_the_first_event_handlers(tmp_path):
    ran = tmp_path / "ran"
    handlers = (f"user=touch {ran}", "query:load=echo 1")
    fresh = config("a", "127.1.30.21", event_handlers=handlers)

    async def look(agent):
        await eventually(lambda: agent.config.event_handlers == handlers, "the handlers")
        agent.driver.apply(lambda node, now: node.user_event("x", b"", coalesce=False, now=now))
        await eventually(ran.exists, "the script to run")
        answers = await agent.queries.collect(QueryRequest(name="load", payload=b"", timeout=TIMEOUT), 1)
        assert [answer.payload for answer in answers] == [b"1\n"]
        agent.stop()

    assert await signalled(signal.SIGHUP, reload=lambda: fresh, task=look) == EXIT_LEFT


@pytest.mark.parametrize("fails", [True, False])
async def test_a_reload_that_fails_changes_nothing(caplog, fails):
    def reload():
        raise ConfigError("log_level 'X' is unknown")

    async def look(agent):
        if fails:
            await eventually(lambda: "cannot reload the configuration" in messages(caplog), "the error")
        assert agent.driver.node.tags == {"v": "1"}
        agent.stop()
        await trio.lowlevel.checkpoint()

    code = await signalled(signal.SIGHUP, reload=reload if fails else None, task=look, tags={"v": "1"})
    assert code == EXIT_LEFT
    assert ("cannot reload the configuration" in messages(caplog)) is fails


async def test_a_reload_says_what_changed_and_what_needs_a_restart(caplog):
    fresh = config("a", "127.1.30.21", tags={"v": "2"}, profile="lan", rpc_auth="x")

    async def look(agent):
        await eventually(lambda: "configuration changed: restart to apply" in messages(caplog), "the warning")
        assert agent.config.profile == "local"
        agent.stop()

    assert await signalled(signal.SIGHUP, reload=lambda: fresh, task=look, tags={"v": "1"}) == EXIT_LEFT
    (reloaded,) = [line for line in caplog.records if line.getMessage() == "configuration reloaded"]
    assert reloaded.changed == "tags"
    (restart,) = [
        line for line in caplog.records if line.getMessage() == "configuration changed: restart to apply"
    ]
    assert restart.keys == "profile,rpc_auth"


async def test_hung_disk_during_a_reload_blocks_neither_the_agent_nor_its_shutdown():
    hangs, ends = threading.Event(), threading.Event()

    def reload():
        hangs.set()
        ends.wait(TIMEOUT)
        raise ConfigError("late")

    async def terminate(agent):
        await eventually(hangs.is_set, "the reload to hang")
        os.kill(os.getpid(), signal.SIGTERM)

    assert await signalled(signal.SIGHUP, reload=reload, task=terminate) == EXIT_LEFT
    ends.set()


# --- main -------------------------------------------------------------------------------------------------


@contextmanager
def signals_after(logged, signals):
    """Send this process each of `signals` once the expected text is logged. An earlier SIGHUP is ignored."""

    def send():
        deadline = time.monotonic() + TIMEOUT
        for words, number in signals.items():
            while words not in logged() and time.monotonic() < deadline:
                time.sleep(0.02)
            os.kill(os.getpid(), number)

    thread = threading.Thread(target=send)
    thread.start()
    try:
        yield
    finally:
        thread.join()


def overrides(tmp_path, **settings):
    return {
        "node_name": "a",
        "bind": "127.1.30.30:0",
        "profile": "local",
        "rpc_addr": f"unix:{tmp_path}/rpc.sock",
    } | settings


def test_main_runs_an_agent_until_a_signal_and_logs_to_stderr(tmp_path, capsys, caplog):
    file = tmp_path / "gossip.toml"
    file.write_text('log_level = "info"\ntags = { v = "1" }')
    signals = {"agent running": signal.SIGHUP, "configuration reloaded": signal.SIGTERM}
    with signals_after(lambda: caplog.messages, signals):
        assert main(overrides(tmp_path), [file]) == EXIT_LEFT
    lines = capsys.readouterr().err.splitlines()
    for text in (
        "agent running",
        "configuration reloaded",
        "leaving gracefully",
        "member left",
    ):
        assert any(text in line for line in lines), text
    assert all(line.startswith("ts=") for line in lines)


def test_main_refuses_an_invalid_variable_in_one_line(tmp_path, capsys, monkeypatch):
    monkeypatch.setenv("GOSSIP_LEAVE_TIMEOUT", "soon")
    assert main(overrides(tmp_path)) == EXIT_USAGE
    (line,) = capsys.readouterr().err.splitlines()
    assert line.startswith("gossip agent: ")
    assert "GOSSIP_LEAVE_TIMEOUT" in line


def test_an_interrupt_before_the_agent_runs_is_a_failure_without_a_traceback(tmp_path, monkeypatch, capsys):
    def interrupt(*_args):
        raise KeyboardInterrupt

    monkeypatch.setattr(service.HostLoop, "run", interrupt)
    assert main(overrides(tmp_path)) == EXIT_FAILED
    assert capsys.readouterr().err == ""


def test_bug_is_reported_as_a_bug(tmp_path, monkeypatch, capsys):
    def fail(*_args):
        raise ZeroDivisionError

    monkeypatch.setattr(service.HostLoop, "run", fail)
    assert main(overrides(tmp_path)) == EXIT_FAILED
    lines = capsys.readouterr().err.splitlines()
    assert lines[0] == "Traceback (most recent call last):"
    assert lines[-2:] == [
        "ZeroDivisionError",
        "this is a bug in gossip: please report it with the traceback in the repository's issue tracker",
    ]
