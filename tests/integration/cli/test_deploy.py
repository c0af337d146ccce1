"""`gossip deploy` with a load balancer of protocol version 2, which knows no holds and is scripted here."""

import signal
import subprocess
import sys
from contextlib import asynccontextmanager

import pytest
import trio

from gossip.drain.holds import HOLD
from gossip.drain.protocol import (
    ALONE,
    CUT,
    DRAIN,
    DRAINED,
    HELD,
    LAST,
    NOT_MINE,
    REASON_SEPARATOR,
    SERVING,
    TAG,
    UNUSED,
    USE,
    USE_VERSION,
    USED,
)
from tests.integration.agent.harness import eventually, join, running, statuses

pytestmark = [pytest.mark.trio, pytest.mark.early(300)]

HOSTS = (f"127.1.47.{number}" for number in range(1, 200))
BALANCER = {"role": "lb", TAG: str(USE_VERSION)}


@asynccontextmanager
async def site(drain=DRAINED, use=USED, balancer=BALANCER, **tags):
    """A server that accepts connections, with an agent, and a balancer that gives these answers."""
    here = next(HOSTS)
    async with trio.open_nursery() as nursery:
        [listener] = await trio.open_tcp_listeners(0, host=here)
        port = listener.socket.getsockname()[1]
        nursery.start_soon(trio.serve_listeners, trio.aclose_forcefully, [listener])
        tags = tags or {"svc.web": str(port), "svc.api": str(port)}
        async with running("host", here, tags=tags) as host, running("lb", next(HOSTS), tags=balancer) as lb:
            asked = []

            def respond(query):
                asked.append((query.name, query.payload, dict(lb.driver.node.member("host").tags)))
                answer = {DRAIN: drain, USE: use}[query.name]
                if answer is not None:
                    lb.queries.respond(query, answer)

            lb.queries.respondents.append(respond)
            await join(host, lb)
            await eventually(lambda: len(lb.members()) == 2, "the host")
            yield host, lb, asked
        nursery.cancel_scope.cancel()


async def gossip(agent, *words):
    command = [sys.executable, "-m", "gossip", words[0], f"--rpc-addr={agent.rpc_address}", *words[1:]]
    return await trio.run_process(command, check=False, capture_stdout=True, capture_stderr=True)


def tags_of(agent):
    """Return the names of the agent's tags, without the ID of a hold."""
    return {HOLD if tag.startswith(HOLD) else tag for tag in agent.members()[0].tags}


def log_of(done):
    """Return the lines of a command's log, without their times."""
    return [line.partition("s  ")[2] for line in done.stderr.decode().splitlines()]


async def test_the_command_runs_while_no_balancer_uses_the_host_and_it_is_in_use_again_at_the_end(tmp_path):
    async with site() as (host, _, asked):
        seen = tmp_path / "seen"
        members = f"{sys.executable} -m gossip members --rpc-addr={host.rpc_address}"
        done = await gossip(host, "deploy", "--service=web", "--", "sh", "-c", f"{members} > {seen}")
        assert (done.returncode, done.stdout) == (0, b"")
        assert log_of(done) == [
            "warning: lb: an earlier version, which confirms no turn and no fresh check",
            "drain: taking web out of rotation",
            "drain: lb: drained",
            "run: starting the command",
            "run: the command exited with 0",
            "check: waiting for web",
            "check: lb: in rotation",
            "done: web deployed and in rotation at lb",
        ]
        assert "out.web=" in seen.read_text()
        assert ",svc.api=" in seen.read_text()
        assert tags_of(host) == {"svc.web", "svc.api"}
    assert [(name, payload) for name, payload, _ in asked] == [(DRAIN, b"web"), (USE, b"web")]


@pytest.mark.parametrize("code", [1, 7])
async def test_a_command_that_fails_passes_its_code_on_and_the_host_serves_on(code):
    async with site() as (host, _, _):
        done = await gossip(host, "deploy", "sh", "-c", f"exit {code}")
        assert done.returncode == code
        assert log_of(done)[-1].endswith("The command has run; api, web announced again.")
        assert tags_of(host) == {"svc.web", "svc.api"}


async def test_a_new_version_that_accepts_no_connections_stays_out():
    async with site(role="web", port="9") as (host, _, asked):
        done = await gossip(host, "deploy", "--up-timeout=1s", "--", "true")
        assert done.returncode == 124
        assert "nothing accepts connections at 127.1.47." in log_of(done)[-1]
        assert "role stays drained. Deploy a working release, or run 'gossip undrain'." in log_of(done)[-1]
        assert tags_of(host) == {"out:role", "port", HOLD}
    assert [payload for _, payload, _ in asked] == [b"*"]


@pytest.mark.parametrize(
    ("answer", "words"),
    [
        (SERVING + b": frozen: an operator froze it", "frozen: an operator froze it"),
        (None, "no response"),
    ],
)
async def test_a_host_that_a_balancer_does_not_let_go_is_not_touched(tmp_path, answer, words):
    async with site(drain=answer) as (host, _, _):
        done = await gossip(host, "deploy", "--drain-timeout=1s", "--", "touch", str(tmp_path / "touched"))
        assert done.returncode == 124
        assert log_of(done)[-1] == f"failed: still in use after 1 s (lb: {words}). Nothing was changed."
        assert tags_of(host) == {"svc.web", "svc.api"}
    assert not (tmp_path / "touched").exists()


@pytest.mark.parametrize("answer", [LAST, CUT + b" 3"])
async def test_requests_that_last_too_long_and_an_only_server_do_not_stop_a_deploy(answer):
    async with site(drain=answer) as (host, _, _):
        assert (await gossip(host, "deploy", "--drain-timeout=1s", "--", "true")).returncode == 0


async def test_a_host_that_no_balancer_has_a_server_for_is_not_touched():
    async with site(drain=NOT_MINE) as (host, _, _):
        done = await gossip(host, "deploy", "true")
        assert done.returncode == 124
        assert log_of(done)[-1].startswith("failed: no load balancer has a server for api, web")
        assert tags_of(host) == {"svc.web", "svc.api"}


@pytest.mark.parametrize(
    ("answer", "code", "words"),
    [
        (UNUSED + b": haproxy calls it DOWN", 124, "(lb: haproxy calls it DOWN)"),
        (HELD + b": an operator has drained it", 0, "(lb: an operator has drained it)"),
    ],
)
async def test_a_deploy_says_why_a_balancer_does_not_use_the_host(answer, code, words):
    async with site(use=answer) as (host, _, _):
        done = await gossip(host, "deploy", "--up-timeout=1s", "--", "true")
        assert done.returncode == code
        assert words in log_of(done)[-1]
        assert tags_of(host) == {"svc.web", "svc.api"}


async def test_a_balancer_that_answers_nothing_gets_the_time_that_its_scripts_need():
    async with site(balancer={"role": "lb"}) as (host, _, asked):
        done = await gossip(host, "deploy", "true")
        assert done.returncode == 0
        assert (
            done.stderr.decode().count("lb: cannot confirm (scripts, or an earlier version): waiting 3 s")
            == 2
        )
    assert not asked


async def test_a_deploy_that_is_ended_ends_its_command_and_announces_the_host_again():
    async with site() as (host, _, asked):
        command = [sys.executable, "-m", "gossip", "deploy", f"--rpc-addr={host.rpc_address}", "sleep", "60"]
        process = await trio.lowlevel.open_process(command, stderr=subprocess.PIPE)
        await eventually(lambda: "out.web" in tags_of(host) and asked, "the drain")
        await trio.sleep(0.3)  # the command has begun, or is about to
        process.send_signal(signal.SIGTERM)
        with trio.fail_after(20):
            assert await process.wait() == 128 + signal.SIGTERM
        assert tags_of(host) == {"svc.web", "svc.api"}


async def test_a_deploy_whose_person_has_gone_leaves_the_host_in_service():
    async with site(drain=SERVING) as (host, _, asked):
        command = [sys.executable, "-m", "gossip", "deploy", f"--rpc-addr={host.rpc_address}", "true"]
        process = await trio.lowlevel.open_process(command, stderr=subprocess.PIPE)
        await eventually(lambda: asked, "the drain")
        await process.stderr.aclose()
        process.send_signal(signal.SIGHUP)
        with trio.fail_after(20):
            await process.wait()
        assert tags_of(host) == {"svc.web", "svc.api"}


async def test_what_a_person_mistyped_is_one_line_and_changes_nothing():
    async with site() as (host, _, asked):
        done = await gossip(host, "deploy", "--service=wbe", "true")
        assert done.returncode == 2
        assert done.stderr.decode() == (
            "gossip: this agent has no service 'wbe': it has api, web. "
            "To drain a member by its name, run 'gossip-lb drain NAME' on a load balancer\n"
        )
        missing = await gossip(host, "deploy", "no-such-program")
        assert (missing.returncode, b"cannot run no-such-program: no such file" in missing.stderr) == (
            127,
            True,
        )
    assert len(asked) == 1


async def test_the_halves_of_a_deploy_are_commands_of_their_own():
    async with site() as (host, _, _):
        assert (await gossip(host, "drain", "--service=api")).returncode == 0
        assert tags_of(host) == {"svc.web", "out.api", HOLD}
        assert (await gossip(host, "undrain")).returncode == 0
        assert tags_of(host) == {"svc.web", "svc.api"}


async def test_undrain_waits_for_a_service_that_is_not_announced_yet():
    async with site() as (host, _, asked):
        tags = dict(host.members()[0].tags)
        host.set_tags({})
        command = [sys.executable, "-m", "gossip", "undrain", f"--rpc-addr={host.rpc_address}"]
        process = await trio.lowlevel.open_process([*command, "--service=web"], stderr=subprocess.PIPE)
        with trio.fail_after(20):
            assert b"this agent has no service 'web'" in await process.stderr.receive_some()
            host.set_tags(tags)
            assert (await process.wait(), asked[0][:2]) == (0, (USE, b"web"))
        await process.stderr.aclose()


async def test_a_host_that_blocks_another_one_steps_back_for_a_moment():
    """One balancer has let this host go, the other one the other host: each waits for both."""
    async with site() as (host, _, _), running("lb-2", next(HOSTS), tags=BALANCER) as second:
        steps = []  # whether the host was announced, from the first query on

        def note(*_):
            if steps:
                steps.append("svc.web" in tags_of(host))

        def respond(query):
            steps.append("svc.web" in tags_of(host))
            second.queries.respond(query, DRAINED if True in steps else SERVING + REASON_SEPARATOR + ALONE)

        host.driver.observers.append(note)
        second.queries.respondents.append(respond)
        await join(host, second)
        await eventually(lambda: len(host.members()) == 3, "the second balancer")
        done = await gossip(host, "drain")
        assert done.returncode == 0, done.stderr
        assert b"this host cannot be spared now: letting other hosts go first" in done.stderr
        assert "out.web" in tags_of(host)
        assert (steps[0], True in steps, steps[-1]) == (False, True, False)


async def test_a_deploy_waits_for_a_balancer_that_is_restarting():
    """It had left when the command began, and its HAProxy goes on with the servers that it knows."""
    async with site() as (host, _, _):
        place = next(HOSTS)
        async with running("lb-2", place, tags=BALANCER) as second:
            await join(host, second)
            await second.leave()
        await eventually(lambda: statuses(host)["lb-2"] == "left", "the leave")
        outcome = []

        async def drain():
            outcome.append(await gossip(host, "drain"))

        async with trio.open_nursery() as nursery:
            nursery.start_soon(drain)
            await eventually(lambda: "out.web" in tags_of(host), "the drain")
            async with running("lb-2", place, tags=BALANCER) as second:
                second.queries.respondents.append(lambda query: second.queries.respond(query, DRAINED))
                await join(second, host)
                assert not outcome
                await eventually(lambda: outcome, "the end of the command")
        assert b"lb-2: drained" in outcome[0].stderr


@pytest.mark.soak
@pytest.mark.parametrize(("flags", "code"), [((), 0), (("--require-all-balancers",), 124)])
async def test_an_absent_balancer_is_named_and_stops_a_deploy_only_on_request(flags, code):
    async with site() as (host, _, _):
        async with running("lb-2", next(HOSTS), tags=BALANCER) as second:
            await join(host, second)
            await second.leave()
        await eventually(lambda: statuses(host)["lb-2"] == "left", "the leave")
        done = await gossip(host, "deploy", *flags, "echo", "ran")
        assert (done.returncode, done.stdout) == (code, b"" if code else b"ran\n")
        assert b"load balancer lb-2 (left)" in done.stderr
        assert tags_of(host) == {"svc.web", "svc.api"}


async def test_a_balancer_that_is_leaving_is_asked_too():
    async with site() as (host, lb, asked), trio.open_nursery() as nursery:
        still_there = trio.Event()
        lb.before_finish_leave = still_there.wait
        nursery.start_soon(lb.leave)
        await eventually(lambda: statuses(host)["lb"] == "leaving", "the leave to begin")
        done = await gossip(host, "drain")
        still_there.set()
        assert "drain: lb: drained" in log_of(done)
    assert [name for name, _, _ in asked] == [DRAIN]


async def test_a_place_that_the_command_announces_stays():
    async with site() as (host, _, _), trio.open_nursery() as nursery:
        [listener] = await trio.open_tcp_listeners(0, host=host.members()[0].address.host)
        port = listener.socket.getsockname()[1]
        nursery.start_soon(trio.serve_listeners, trio.aclose_forcefully, [listener])
        move = f"{sys.executable} -m gossip tags --rpc-addr={host.rpc_address} -set svc.web={port}"
        done = await gossip(host, "deploy", "--service=web", "--", "sh", "-c", move)
        assert done.returncode == 0
        assert host.members()[0].tags["svc.web"] == str(port)
        assert tags_of(host) == {"svc.web", "svc.api"}
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("number", [signal.SIGHUP, signal.SIGTERM, signal.SIGINT])
async def test_a_second_signal_does_not_leave_the_host_out(number):
    async with site(drain=SERVING) as (host, _, asked):
        command = [sys.executable, "-m", "gossip", "deploy", f"--rpc-addr={host.rpc_address}", "true"]
        process = await trio.lowlevel.open_process(command, stderr=subprocess.DEVNULL)
        await eventually(lambda: asked, "the drain")
        process.send_signal(number)
        await trio.sleep(0.005)
        process.send_signal(number)
        with trio.fail_after(20):
            # If the deploy has already cleaned up and is exiting, the second signal kills it.
            assert await process.wait() in (130, 143, -number)
        assert tags_of(host) == {"svc.web", "svc.api"}


async def test_an_agent_that_the_command_restarts_need_not_know_a_balancer_that_left_before(tmp_path):
    here = next(HOSTS)
    place = {"bind": f"{here}:7946", "rpc_addr": f"{here}:7373"}
    async with trio.open_nursery() as nursery:
        [listener] = await trio.open_tcp_listeners(0, host=here)
        place["tags"] = {"svc.web": str(listener.socket.getsockname()[1])}
        nursery.start_soon(trio.serve_listeners, trio.aclose_forcefully, [listener])
        async with running("lb", next(HOSTS), tags=BALANCER) as lb:
            lb.queries.respondents.append(
                lambda query: lb.queries.respond(query, {DRAIN: DRAINED, USE: USED}[query.name])
            )
            begun, outcome = tmp_path / "begun", []

            async def deploy(host):
                words = (
                    "deploy",
                    f"--rpc-addr={host.rpc_address}",
                    "--",
                    "sh",
                    "-c",
                    f"touch {begun}; sleep 2",
                )
                command = [sys.executable, "-m", "gossip", *words]
                outcome.append(await trio.run_process(command, check=False, capture_stderr=True))

            async with running("host", here, **place) as host:
                await join(host, lb)
                async with running("lb-2", next(HOSTS), tags=BALANCER) as second:
                    await join(host, second)
                    await eventually(lambda: len(host.members()) == 3, "the second balancer")
                    await second.leave()
                await eventually(lambda: statuses(host)["lb-2"] == "left", "the leave")
                nursery.start_soon(deploy, host)
                await eventually(begun.exists, "the command to run")
                await host.leave()
            async with running("host", here, **place) as host:
                await join(host, lb)
                await eventually(lambda: outcome, "the end of the deploy")  # long before --up-timeout
        assert outcome[0].returncode == 0, outcome[0].stderr
        nursery.cancel_scope.cancel()
