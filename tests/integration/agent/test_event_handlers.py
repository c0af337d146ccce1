"""Event handlers: their input, when they run, and that no script can block the agent."""

import math
import os
import re
import signal
import subprocess
from functools import partial
from pathlib import Path

import pytest
import trio
import trio.testing

from gossip.agent.event_handlers import scripts as scripts_module
from gossip.agent.event_handlers.invocation import self_variables
from gossip.agent.event_handlers.schedule import MAX_QUEUED_EVENTS
from gossip.agent.event_handlers.scripts import MAX_OUTPUT_BYTES, EventScripts
from gossip.agent.event_handlers.specification import parse_handlers
from gossip.errors import ConfigError, LocalProtocolError, RemoteProtocolError
from gossip.serf.effects import UserEventReceived
from gossip.serf.queries import IncomingQuery
from gossip.system.original_environment import HIDDEN_PREFIX
from gossip.wire.serf_messages import UserEvent
from tests.integration.agent.harness import eventually, join, running
from tests.integration.agent.real_serf_harness import serf, serf_agent
from tests.support import waiting
from tests.support.paths import ROOT
from tests.support.real_haproxy import is_alive
from tests.support.waiting import TIMEOUT

SHOW = 'cat > "{0}.$$" && env | grep ^SERF_ | sort >> "{0}.$$" && mv "{0}.$$" "{0}.$(date +%s%N)"'
"""A script that leaves one file for each run: its input, then Serf's variables."""


def recorded_runs(path):
    """Return the output that the script at `path` recorded, in order."""
    found = sorted(p for p in path.parent.glob(f"{path.name}.*") if len(p.suffix) > 15)
    return [p.read_text() for p in found]


def names(path):
    """Return the first field of every line that the script at `path` was given."""
    return {line.split("\t")[0] for text in recorded_runs(path) for line in text.splitlines()}


def handlers(*specifications):
    """Return an `EventScripts` that does not respond to queries."""
    return EventScripts(specifications, lambda query, payload: None)


async def run_script(*arguments):
    """Run a script, and close the pipe of its background jobs afterwards."""
    background = scripts_module.BackgroundOutput()
    async with trio.open_nursery() as nursery:
        await nursery.start(background.run)
        result = await scripts_module.run_script(*arguments, background)
        nursery.cancel_scope.cancel()
    return result


def event(name="deploy", payload=b"", *, ltime=1, coalesce=False):
    return UserEventReceived(UserEvent(ltime, name, payload, coalesce))


@pytest.mark.parametrize(
    ("text", "elements", "script"),
    [
        ("run.sh", ["*"], "run.sh"),
        ("member-join=run.sh", ["member-join"], "run.sh"),
        ("member-join,user:deploy=run.sh a=b", ["member-join", "user:deploy"], "run.sh a=b"),
        ("*=echo a=b", ["*"], "echo a=b"),
        ("=run.sh", ["*"], "run.sh"),
        ("query:load=uptime", ["query:load"], "uptime"),
        ("member-join, member-leave=./a.sh", ["member-join", "member-leave"], "./a.sh"),
        (" Member-Join ,user:Deploy =a.sh", ["member-join", "user:Deploy"], "a.sh"),
        ("member-join,=a.sh", ["member-join"], "a.sh"),
        ("user:=a.sh", ["user:"], "a.sh"),
    ],
)
def test_every_element_of_a_filter_makes_a_handler(text, elements, script):
    assert [(h.text, h.script) for h in parse_handlers(text)] == [(element, script) for element in elements]


@pytest.mark.parametrize("text", ["FOO=bar ./x.sh", "./a.sh --b=c", "echo a=b"])
def test_a_script_with_an_equals_sign_needs_a_filter_before_it(text):
    with pytest.raises(ConfigError) as caught:
        parse_handlers(text)
    assert str(caught.value).endswith(f"needs a filter before it, such as *={text}")
    assert parse_handlers(f"*={text}")[0].script == text


@pytest.mark.parametrize(
    "text", ["member-joined=a.sh", "member-join member-leave=a.sh", "member-join,leave=a.sh"]
)
def test_misspelled_filter_is_not_mistaken_for_a_script(text):
    with pytest.raises(
        ConfigError, match=r"is not a kind of event \(expected \*, member-failed, member-join"
    ):
        parse_handlers(text)


def test_second_filter_is_not_mistaken_for_a_script():
    with pytest.raises(ConfigError, match="has two filters"):
        parse_handlers("*=member-join, member-leave=./a.sh")


@pytest.mark.parametrize("text", ["", "user=", "  ", "*", "member-join"])
def test_a_handler_without_a_script_is_rejected(text):
    with pytest.raises(ConfigError, match="has no script"):
        parse_handlers(text)


def test_tags_become_upper_case_variables():
    tags = {"role": "web", "my-tag.x": "1"}
    assert self_variables("me", tags) == {
        "SERF_SELF_NAME": "me",
        "SERF_SELF_ROLE": "web",
        "SERF_TAG_ROLE": "web",
        "SERF_TAG_MY_TAG_X": "1",
    }


def test_stats_show_handlers_as_serf_does():
    scripts = handlers("a.sh", "user:deploy,member-join=b.sh")
    assert scripts.describe() == {"*:": "a.sh", "user:deploy": "b.sh", "member-join:": "b.sh"}


async def test_only_the_end_of_the_output_is_kept():
    status, output = await run_script("head -c 100000 /dev/zero | tr '\\0' x; echo end", {}, b"", 20)
    assert (status, len(output), output[-5:]) == (0, MAX_OUTPUT_BYTES, b"xend\n")


async def test_script_gets_all_of_a_long_input_and_its_standard_error_is_output():
    assert await run_script("wc -c >&2", {}, bytes(1_000_000), TIMEOUT) == (0, b"1000000\n")


async def test_a_script_need_not_read_its_input():
    assert await run_script("exit 3", {}, bytes(1_000_000), 20) == (3, b"")


async def test_a_script_that_never_ends_is_stopped_with_its_children(tmp_path, mock_clock):
    pids = tmp_path / "pids"
    script = f"trap '' TERM; sleep 1000 & echo $! $$ > {pids}; wait; wait"

    async def run():
        status, _ = await run_script(script, {}, b"", 3600)
        assert status is None

    mock_clock.rate = 1
    async with trio.open_nursery() as nursery:
        nursery.start_soon(run)
        await eventually(lambda: pids.exists() and pids.read_text(), "the script to start")
        mock_clock.autojump_threshold = 0.01
    mock_clock.autojump_threshold = math.inf
    started = [int(pid) for pid in pids.read_text().split()]
    await eventually(lambda: not any(map(is_alive, started)), "script and child to end")


async def test_a_child_in_the_background_does_not_hold_up_its_script(tmp_path):
    pid = tmp_path / "pid"
    with trio.fail_after(TIMEOUT):
        assert (await run_script(f"sleep 1000 & echo $! > {pid}", {}, b"", 19))[0] == 0
    os.kill(int(pid.read_text()), signal.SIGKILL)


async def test_background_jobs_can_print_after_their_scripts_up_to_a_limit(tmp_path, monkeypatch, nursery):
    monkeypatch.setattr(scripts_module, "KILL_DELAY", 0.01)
    monkeypatch.setattr(scripts_module, "MAX_BACKGROUND_PIPES", 2)
    background = scripts_module.BackgroundOutput()
    await nursery.start(background.run)
    job = "(until [ -e go ]; do sleep 0.05; done; head -c 200000 /dev/zero; echo $? >$1.new; mv $1.new $1) &"
    results = [tmp_path / name for name in ("oldest", "second", "third")]
    try:
        for result in results:
            script = f"cd {tmp_path}; set {result.name}; {job}"
            assert await scripts_module.run_script(script, {}, b"", 3600, background) == (0, b"")
        await trio.testing.wait_all_tasks_blocked()
    finally:
        (tmp_path / "go").touch()
    await eventually(lambda: all(result.exists() for result in results), "the jobs to end")
    assert [result.read_text() == "0\n" for result in results] == [False, True, True]


async def test_script_gets_the_variables_that_the_launcher_hid(monkeypatch):
    monkeypatch.delenv("PYTHONPATH", raising=False)
    monkeypatch.setenv(f"{HIDDEN_PREFIX}PYTHONPATH", "/app")
    status, output = await run_script(f"echo $PYTHONPATH; env | grep -c ^{HIDDEN_PREFIX}", {}, b"", 20)
    assert (status, output) == (1, b"/app\n0\n")


async def test_missing_shell_is_named_once(monkeypatch, caplog):
    monkeypatch.setattr(scripts_module, "SHELL", "/no/bin/sh")
    async with running("a", "127.0.31.3", event_handlers=("user=true",)) as a:
        for _ in range(2):
            a.send_event("deploy", coalesce=False)
        await eventually(lambda: a.event_scripts.failed == 2, "two failures")
    (line,) = [record for record in caplog.records if record.msg == "cannot start event script"]
    assert line.reason.startswith("/no/bin/sh does not exist: event handlers need a shell")


async def test_a_join_and_a_user_event_reach_the_script(tmp_path):
    shown = tmp_path / "shown"
    settings = {"event_handlers": (f"*={SHOW.format(shown)}",), "tags": {"role": "lb"}}
    async with (
        running("a", "127.0.31.1", **settings) as a,
        running("b", "127.0.31.2", tags={"role": "web", "port": "80"}) as b,
    ):
        await join(b, a)
        await eventually(lambda: {"a", "b"} <= names(shown), "the script to see the joins")
        b.driver.apply(lambda node, now: node.user_event("deploy", b"v2", coalesce=False, now=now))
        await eventually(
            lambda: any("SERF_USER_EVENT" in text for text in recorded_runs(shown)), "the user event"
        )
    *joins, user = recorded_runs(shown)  # on a slow machine, the joins are not coalesced
    variables = "SERF_SELF_NAME=a\nSERF_SELF_ROLE=lb\nSERF_TAG_ROLE=lb\n"
    members = ["a\t127.0.31.1\tlb\trole=lb\n", "b\t127.0.31.2\tweb\tport=80,role=web\n"]
    end = f"SERF_EVENT=member-join\n{variables}"
    assert joins in (["".join(members) + end], [member + end for member in members])
    assert user == f"v2\nSERF_EVENT=user\n{variables}SERF_USER_EVENT=deploy\nSERF_USER_LTIME=1\n"


async def test_a_stuck_script_delays_no_other_handler_and_stops_at_its_limit(tmp_path, caplog, mock_clock):
    mock_clock.rate = 1
    shown, stuck = tmp_path / "shown", tmp_path / "stuck"
    handlers = (f"user=echo $$ >> {stuck}; exec sleep 1000", f"user={SHOW.format(shown)}")
    settings = {"event_handlers": handlers, "event_handler_timeout": 600}
    async with running("a", "127.0.31.3", **settings) as a:
        for _ in range(2):
            a.driver.apply(lambda node, now: node.user_event("deploy", b"", coalesce=False, now=now))
        await eventually(lambda: len(recorded_runs(shown)) == 2, "the other handler")
        await eventually(lambda: stuck.exists() and stuck.read_text(), "the stuck handler")
        mock_clock.jump(600)
        await eventually(lambda: len(stuck.read_text().split()) == 2, "the next event of the stuck handler")
    started = [int(pid) for pid in stuck.read_text().split()]
    await eventually(lambda: not any(map(is_alive, started)), "the scripts to end")
    assert "event script timed out: stopped" in caplog.text


async def test_eight_scripts_run_at_once_and_a_ninth_waits(tmp_path):
    started, go = tmp_path / "started", tmp_path / "go"
    script = (
        f"{{ [ -e {go} ] && echo late || echo early; }} >> {started}; until [ -e {go} ]; do sleep 0.02; done"
    )
    nine = tuple(f"user={script} # {number}" for number in range(9))
    async with running("a", "127.0.31.3", event_handlers=nine) as a:
        a.driver.apply(lambda node, now: node.user_event("deploy", b"", coalesce=False, now=now))
        await eventually(lambda: started.exists() and len(started.read_text().split()) == 8, "eight scripts")
        go.touch()
        await eventually(lambda: len(started.read_text().split()) == 9, "the ninth")
    assert started.read_text().split() == ["early"] * 8 + ["late"]


async def test_events_beyond_the_queue_of_a_handler_are_dropped_and_counted():
    scripts = handlers("user=true")
    scripts.observe([event(ltime=number) for number in range(MAX_QUEUED_EVENTS)], 0.0)
    assert scripts.dropped == 0
    scripts.observe([event()], 0.0)
    assert scripts.dropped == 1


async def test_invalid_specification_keeps_the_current_handlers():
    scripts = handlers("user=true")
    with pytest.raises(ConfigError):
        scripts.replace(["member-join=x", "foo=y"])
    assert scripts.describe() == {"user:": "true"}


@pytest.mark.serf
async def test_script_gets_the_same_input_under_serf_and_gossip(tmp_path):
    ours, theirs = tmp_path / "ours", tmp_path / "theirs"
    handler = f"-event-handler=member-join,user={SHOW.format(theirs)}"
    settings = {"event_handlers": (f"member-join,user={SHOW.format(ours)}",)}
    async with (
        serf_agent("theirs", "127.0.31.5", handler) as (_, rpc),
        running("ours", "127.0.31.6", **settings) as agent,
    ):
        await agent.driver.join(["127.0.31.5:7946"])
        for shown, whose in ((ours, "our"), (theirs, "Serf's")):
            await eventually(lambda: {"ours", "theirs"} <= names(shown), f"{whose} script to see both")  # noqa: B023
        assert (await serf(rpc, "event", "-coalesce=false", "deploy", "a payload"))[0] == 0
        for shown, whose in ((ours, "our"), (theirs, "Serf's")):
            await eventually(lambda: "a payload" in names(shown), f"{whose} script to see the event")  # noqa: B023

    def lines(path):
        """As a set: how many joins one event has is a matter of when they came."""
        return {line for text in recorded_runs(path) for line in text.splitlines() if "SELF_NAME" not in line}

    assert lines(ours) == lines(theirs)


def run_howto_script(folder, kind, lines):
    """Run the manual's handler in `folder`, and return the files that it keeps."""
    howto = ROOT / "docs/howto/event-handlers.md"
    (script,) = re.findall(r"```sh\n(#!/bin/sh.*?)```", howto.read_text(), re.DOTALL)
    environment = {"PATH": os.environ["PATH"], "SERF_EVENT": kind}
    subprocess.run(["sh", "-c", script], input=lines, cwd=folder, env=environment, text=True, check=True)
    return {path.name: path.read_text().strip() for path in (folder / "nodes").iterdir()}


@pytest.mark.parametrize("role", ["backend", "spare"])
@pytest.mark.parametrize("name", ["../precious", "..", ".", "a/b"])
def test_the_script_of_the_howto_skips_a_name_that_is_a_path(tmp_path, name, role):
    (tmp_path / "precious").write_text("data")
    joins = f"web-1\t10.0.0.1\tbackend\trole=backend\n{name}\t10.0.0.2\t{role}\trole={role}\n"
    assert run_howto_script(tmp_path, "member-join", joins) == {"web-1": "10.0.0.1"}
    assert (tmp_path / "precious").read_text() == "data"


def test_the_script_of_the_howto_keeps_one_file_per_backend(tmp_path):
    run = partial(run_howto_script, tmp_path)
    joins = "web-1\t10.0.0.1\tbackend\trole=backend\nlb\t10.0.0.9\tlb\trole=lb\n"
    assert run("member-join", joins) == {"web-1": "10.0.0.1"}
    assert run("member-update", "web-1\t10.0.0.1\tspare\trole=spare\n") == {}
    assert run("member-update", "web-1\t10.0.0.2\tbackend\trole=backend\n") == {"web-1": "10.0.0.2"}
    assert run("member-failed", "web-1\t10.0.0.1\tbackend\trole=backend\n") == {}


async def test_failed_script_is_logged_with_the_end_of_its_output(tmp_path, caplog):
    script = tmp_path / "a.sh"
    script.write_bytes(b"#!/bin/sh\r\necho hello\r\n")  # as an editor on Windows saves it
    script.chmod(0o755)
    async with running("a", "127.1.60.40", event_handlers=(str(script),)):
        await eventually(lambda: "event script failed" in caplog.messages, "the failure")
    (line,) = [record for record in caplog.records if record.getMessage() == "event script failed"]
    assert (line.levelname, line.status) == ("ERROR", 127)
    assert "not found" in line.output


def query(name="load", addr=b"\x7f\0\0\1"):
    return IncomingQuery(1, 2, name, b"", "b", addr, 7946, 0, math.inf)


@pytest.mark.parametrize(
    ("error", "message"),
    [
        (LocalProtocolError("response is past the deadline"), "cannot send the event script's answer"),
        (RemoteProtocolError("the address has 3 bytes"), "cannot send the event script's answer"),
        (ZeroDivisionError(), "this is a bug: please report it"),
    ],
)
async def test_failed_query_response_does_not_stop_the_handler(tmp_path, caplog, error, message):
    answered = []

    def respond(query, payload):
        if query.name == "load":
            raise error
        answered.append(payload)

    scripts = EventScripts(["query=echo $SERF_QUERY_NAME"], respond)
    async with running("a", "127.1.60.41") as a, trio.open_nursery() as nursery:
        nursery.start_soon(scripts.run, a.driver.node)
        for name in ("load", "next"):
            scripts.query(query(name))
        await eventually(lambda: answered == [b"next\n"], "the second answer")
        nursery.cancel_scope.cancel()
    assert message in caplog.messages


async def test_name_that_cannot_be_passed_to_a_script_is_logged(caplog):
    answered = []
    scripts = EventScripts(["query=echo x"], lambda query, payload: answered.append(query.name))
    async with running("a", "127.1.60.42") as a, trio.open_nursery() as nursery:
        nursery.start_soon(scripts.run, a.driver.node)
        for name in ("a\0b", "next"):
            scripts.query(query(name))
        await eventually(lambda: answered == ["next"], "the second answer")
        nursery.cancel_scope.cancel()
    assert "cannot start event script" in caplog.messages


async def test_repeatedly_failing_script_is_logged_once(caplog):
    scripts = handlers("user=exit 3")
    async with running("a", "127.1.60.43") as a, trio.open_nursery() as nursery:
        nursery.start_soon(scripts.run, a.driver.node)
        scripts.observe([event(ltime=number) for number in range(5)], 0.0)
        await eventually(lambda: scripts.failed == 5, "five failures")
        nursery.cancel_scope.cancel()
    assert caplog.messages.count("event script failed") == 1


async def test_script_that_starts_while_the_agent_stops_gets_its_input(monkeypatch, processes):
    open_process = trio.lowlevel.open_process

    async def open_and_stop(*arguments, **options):
        process = await open_process(*arguments, **options)
        agent_scope.cancel()
        return process

    monkeypatch.setattr(trio.lowlevel, "open_process", open_and_stop)
    background = scripts_module.BackgroundOutput(outlives_agent=lambda: True)
    with trio.CancelScope() as agent_scope:
        await scripts_module.run_script("read -r code; exit $code", {}, b"7\n", TIMEOUT, background)
    shell, *detached = processes  # a reader, and a watchdog if the script was still running
    assert await shell.wait() == 7
    assert {each.wait(TIMEOUT) for each in detached} == {0}


@pytest.fixture
def processes(monkeypatch):
    """Collect the processes that the test starts. A script's process is Trio's object."""
    popen, open_process, started = subprocess.Popen, trio.lowlevel.open_process, []

    def start(*arguments, **options):
        started.append(popen(*arguments, **options))
        return started[-1]

    async def start_script(*arguments, **options):
        started[-1] = await open_process(*arguments, **options)
        return started[-1]

    monkeypatch.setattr(subprocess, "Popen", start)
    monkeypatch.setattr(trio.lowlevel, "open_process", start_script)
    return started


@pytest.mark.parametrize(
    ("ending", "kill_delay", "messages"),
    [("", 3600, ["event script left running"]), ("&", 3600, []), ("&", 0, [])],
    ids=["running script", "job of a script that has just finished", "job of an earlier script"],
)
async def test_output_after_the_agents_exit_goes_to_a_reader_that_keeps_nothing_of_the_agent(
    tmp_path, monkeypatch, caplog, processes, ending, kill_delay, messages
):
    caplog.set_level("INFO", "gossip.agent")
    monkeypatch.setattr(scripts_module, "KILL_DELAY", kill_delay)
    monkeypatch.setenv("GOSSIP_LB_ACME_EAB_KEY", "secret")
    wait = "for _ in $(seq 3000); do [ -e go ] && break; sleep 0.02; done"
    script = f"cd {tmp_path}; (touch begun; {wait}; head -c 200000 /dev/zero && touch printed) {ending}"
    background = scripts_module.BackgroundOutput(outlives_agent=lambda: True)
    try:
        async with trio.open_nursery() as agent:
            await agent.start(background.run)
            agent.start_soon(scripts_module.run_script, script, {}, b"", 3600, background)
            await eventually((tmp_path / "begun").exists, "the script to begin")
            await eventually(lambda: processes and isinstance(processes[0], trio.Process), "its process")
            if ending:
                await processes[0].wait()
            await trio.testing.wait_all_tasks_blocked()
            agent.cancel_scope.cancel()
        shell, reader, *watchdogs = processes
        proc = Path("/proc", str(reader.pid))
        assert os.getsid(reader.pid) == reader.pid  # Ctrl-C in the agent's terminal does not reach the reader
        assert [str((proc / "fd" / fd).readlink()) for fd in "12"] == [os.devnull] * 2
        await eventually((proc / "environ").read_bytes, "the reader's environment")
        assert b"GOSSIP_LB_ACME_EAB_KEY" not in (proc / "environ").read_bytes()
    finally:
        (tmp_path / "go").touch()
    assert (await shell.wait(), reader.wait(TIMEOUT)) == (0, 0)
    assert [each.wait(TIMEOUT) for each in watchdogs] == [0] * len(messages)
    assert (tmp_path / "printed").exists()
    assert caplog.messages == messages


async def leave_running(script, time_limit, begun):
    """Start `script`, and stop its agent when the file `begun` exists."""
    background = scripts_module.BackgroundOutput(outlives_agent=lambda: True)
    async with trio.open_nursery() as agent:
        agent.start_soon(scripts_module.run_script, script, {}, b"", time_limit, background)
        await trio.to_thread.run_sync(waiting.eventually, begun.exists)
        agent.cancel_scope.cancel()


async def test_hung_script_that_was_left_running_gets_sigterm_and_then_sigkill(
    tmp_path, monkeypatch, mock_clock, processes
):
    monkeypatch.setattr(scripts_module, "KILL_DELAY", 0)
    child = "sh -c 'trap \"\" TERM; echo $$ >pid; mv pid begun; exec sleep 100'"
    await leave_running(f"cd {tmp_path}; {child} & wait", 1, tmp_path / "begun")
    shell, reader, watchdog = processes
    assert await shell.wait() == -signal.SIGTERM
    watchdog.wait(TIMEOUT)
    reader.wait(TIMEOUT / 2)  # the child has closed the pipe


async def test_job_of_a_script_that_was_left_running_continues_when_the_script_ends(
    tmp_path, mock_clock, processes
):
    """The job may be a restarted agent. The script stays a zombie, as in a container without an init."""
    script = f"cd {tmp_path}; sleep 100 >/dev/null 2>&1 & echo $! >pid; mv pid begun; exec sleep 100"
    await leave_running(script, 3600, tmp_path / "begun")
    shell, reader, watchdog = processes
    job = int((tmp_path / "begun").read_text())
    os.kill(shell.pid, signal.SIGKILL)
    assert (watchdog.wait(TIMEOUT), reader.wait(TIMEOUT)) == (0, 0)
    assert is_alive(job)
    os.kill(job, signal.SIGKILL)
    await shell.wait()
