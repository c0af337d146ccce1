"""A handler that is running when its agent stops or reloads runs to its end, as under Serf."""

import json
import signal

import pytest

from gossip import AgentConfig, open_agent
from gossip.ipc.client import Client
from tests.integration.serf_users.programs import with_both
from tests.support.agents import OURS
from tests.support.isolation import free_block
from tests.support.real_haproxy import is_alive
from tests.support.waiting import TIMEOUT, eventually, eventually_async

SCRIPT = """
cd "$(dirname "$0")"
echo $$ >pid && mv pid begun
for _ in $(seq 2400); do [ -e go ] && break; sleep 0.05; done
{work}
cat >payload && mv payload finished
"""


class Handler:
    """A script that waits for `finish`, and then does `work` and saves its input."""

    def __init__(self, folder, work=""):
        self._folder = folder
        (folder / "upgrade").write_text(SCRIPT.format(work=work))
        self.specification = f"user:upgrade=sh {folder}/upgrade"

    def has_begun(self):
        return (self._folder / "begun").exists()

    def start_in(self, agent):
        with Client(agent.rpc) as client:
            client.send_event("upgrade", b"v2", coalesce=False)
        eventually(self.has_begun, what="the handler to begin")

    def finish(self):
        """Let the script continue, and return the input that it has saved."""
        (self._folder / "go").touch()
        eventually((self._folder / "finished").exists, what="the handler to finish")
        return (self._folder / "finished").read_text()


@with_both
@pytest.mark.parametrize(
    "stop",
    [
        "leave",
        "SIGTERM",
        *(pytest.param(name, marks=pytest.mark.system) for name in ("SIGINT", "SIGQUIT", "SIGKILL")),
    ],
)
def test_agent_exits_without_waiting_and_the_handler_finishes(cluster, tmp_path, program, stop):
    handler = Handler(tmp_path)
    agent = cluster.start(program, "a", f"-event-handler={handler.specification}")
    handler.start_in(agent)
    if stop == "leave":
        agent.run("leave")
    else:
        agent.signal(signal.Signals[stop])
    agent.wait(TIMEOUT)
    assert handler.finish() == "v2\n"


@with_both
def test_reload_that_removes_a_handler_lets_its_script_finish(cluster, tmp_path, program):
    handler, config = Handler(tmp_path, "echo installing"), tmp_path / "config.json"
    config.write_text(json.dumps({"event_handlers": [handler.specification]}))
    agent = cluster.start(program, "a", f"-config-file={config}")
    handler.start_in(agent)
    config.write_text(json.dumps({"tags": {"reloaded": "yes"}}))
    agent.signal(signal.SIGHUP)
    eventually(lambda: agent.members()["a"].tags, what="the reload")
    assert handler.finish() == "v2\n"


def test_handler_can_still_print_after_its_agent_has_exited(cluster, tmp_path):
    """Under Serf, SIGPIPE kills such a script."""
    handler = Handler(tmp_path, "head -c 200000 /dev/zero || exit")
    agent = cluster.start(OURS, "a", f"-event-handler={handler.specification}")
    handler.start_in(agent)
    agent.signal(signal.SIGTERM)
    assert agent.wait(TIMEOUT) == 0
    assert handler.finish() == "v2\n"
    assert "event script left running" in agent.log.read_text()


@pytest.mark.system
def test_hung_handler_is_stopped_although_its_agent_has_exited(cluster, tmp_path):
    """Nothing else stops it under ``KillMode=process``, which gossip-lb.service needs for HAProxy."""
    handler = Handler(tmp_path)
    agent = cluster.start(OURS, "a", f"-event-handler={handler.specification}", "-event-handler-timeout=10s")
    handler.start_in(agent)
    agent.signal(signal.SIGTERM)
    assert agent.wait(TIMEOUT) == 0
    assert "event script left running" in agent.log.read_text()
    eventually(lambda: not is_alive(int((tmp_path / "begun").read_text())), what="its end")


@pytest.mark.system
def test_background_job_can_still_print_after_its_agent_has_exited(cluster, tmp_path):
    handler = Handler(tmp_path, "head -c 200000 /dev/zero || exit")
    agent = cluster.start(OURS, "a", f"-event-handler={handler.specification} &")
    handler.start_in(agent)
    eventually(lambda: "event script is slow" in agent.log.read_text(), what="the agent to stop collecting")
    agent.signal(signal.SIGTERM)
    assert agent.wait(TIMEOUT) == 0
    assert handler.finish() == ""  # the shell gives a background job no input


@pytest.mark.system
@pytest.mark.needs("netns")
def test_first_process_of_a_container_stops_its_handler_and_logs_that(cluster, tmp_path):
    handler = Handler(tmp_path)
    program = ("unshare", "--pid", "--kill-child", *OURS)
    agent = cluster.start(program, "a", f"-event-handler={handler.specification}")
    handler.start_in(agent)
    agent.run("leave", client=OURS)
    assert agent.wait(TIMEOUT) == 0
    assert "event script stopped with the agent" in agent.log.read_text()


@pytest.mark.trio
async def test_embedded_agent_stops_its_handler_and_logs_that(tmp_path, caplog):
    handler, address = Handler(tmp_path), f"{free_block()}.1:0"
    config = AgentConfig(
        node_name="a", bind=address, rpc_addr=address, event_handlers=(handler.specification,)
    )
    async with open_agent(config) as agent:
        agent.send_event("upgrade", coalesce=False)
        await eventually_async(handler.has_begun, what="the handler to begin")
    await eventually_async(lambda: not is_alive(int((tmp_path / "begun").read_text())), what="its end")
    assert "event script stopped with the agent" in caplog.text
