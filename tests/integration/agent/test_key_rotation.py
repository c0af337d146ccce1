"""No order of joins, restarts and key commands locks a member out, however each member gets its key."""

import base64
import errno
import json
import os
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

import pytest
import trio
from hypothesis import example, given
from hypothesis import strategies as st

from gossip.agent.config.sources import load_config
from gossip.agent.ipc.commands import CommandError, change_keys
from gossip.agent.key_commands import LACKS_KEY, NO_RESPONSE, TOO_MANY_KEYS, USES_KEY
from gossip.agent.keys import INSTALL, REMOVE, USE
from gossip.agent.service import Agent, run
from gossip.ipc.query_bodies import KeyChange
from gossip.wire.codec import encode
from gossip.wire.messages import Dead
from tests.integration.agent.harness import eventually, join, statuses, where
from tests.support import profile
from tests.support.isolation import free_block
from tests.support.virtual_time import clock_that_waits_for_threads
from tests.unit.properties.models import examples

KEYS = A, B, C = [base64.b64encode(bytes([number]) * 16).decode() for number in range(3)]
SAVING_WAYS = ("key file", "keyring file", "unit", "unit with a variable")
WAYS = (*SAVING_WAYS, "flag", "variable", "TOML", "read-only key file", "read-only keyring file")
MAX_MEMBERS = 4


def give_key(way, folder, key):
    """Create the file with which an agent gets `key`. Return its flags, settings files and variables."""
    file = folder / way
    formats = {"keyring file": json.dumps([key]), "TOML": f'encrypt_key = "{key}"'}
    file.write_text(formats.get(way.removeprefix("read-only "), key))
    if way in ("unit", "read-only key file"):
        file.chmod(0o400)
    unit = {"GOSSIP_UNIT_KEYRING": str(folder / "keyring.json")}
    credential = {"GOSSIP_UNIT_KEY_FILE": str(file), "CREDENTIALS_DIRECTORY": str(folder)}
    return {
        "key file": ({"encrypt_file": str(file)}, [], {}),
        "keyring file": ({"keyring_file": str(file)}, [], {}),
        "unit": ({}, [], unit | credential),
        "unit with a variable": ({}, [], unit | {"GOSSIP_ENCRYPT_KEY": key}),
        "flag": ({"encrypt_key": key}, [], {}),
        "variable": ({}, [], {"GOSSIP_ENCRYPT_KEY": key}),
        "TOML": ({}, [file], {}),
    }[way.removeprefix("read-only ")]


def mount_read_only(patch):
    """Fail all writes to the read-only keyring files. A mode would not stop root."""

    def unless_read_only(call, name, *arguments, **options):
        if "read-only keyring" in str(name) and arguments[0] & (os.O_WRONLY | os.O_RDWR):
            raise OSError(errno.EROFS, os.strerror(errno.EROFS))
        return call(name, *arguments, **options)

    patch.setattr(os, "open", partial(unless_read_only, os.open))


def keys_of(agent):
    return [base64.b64encode(key).decode() for key in agent.driver.envelope.keyring.keys]


def report_failure(agent, name):
    """Tell `agent` that `name` has failed. Only SWIM's table has the incarnation of a restarted member."""
    member = agent.driver.node.swim.table.by_name[name]
    dead = encode(Dead(member.incarnation, name, "a peer"))
    agent.driver.apply(lambda node, now: node.receive_packet([dead], member.address, now))
    assert statuses(agent)[name] == "failed"


@dataclass
class Member:
    name: str
    bind: str
    settings: tuple
    agent: Agent | None = None
    stopped: trio.Event = field(default_factory=trio.Event)


class Cluster:
    """Real agents in this process. Its methods are the steps of a test."""

    def __init__(self, folder, nursery):
        self.folder, self.nursery, self.block = folder, nursery, free_block()
        self.members = []
        self.primary = A  # according to the commands that have succeeded

    @property
    def live(self):
        return [member for member in self.members if member.agent]

    async def join(self, way):
        if (number := len(self.members) + 1) <= MAX_MEMBERS:
            folder = self.folder / f"m{number}"
            folder.mkdir()
            member = Member(folder.name, f"{self.block}.{number}:0", give_key(way, folder, self.primary))
            self.members.append(member)
            await self._start(member)

    async def crash(self, number):
        member = self.members[number % len(self.members)]
        if member.agent and len(self.live) > 1:
            await self.stop(member)
            for other in self.live:
                report_failure(other.agent, member.name)

    async def restart(self, number):
        member = self.members[number % len(self.members)]
        if member.agent:
            await self.stop(member)
        await self._start(member)

    async def command(self, operation, key, number=0):
        """Run a key command on a live member. Return the members' messages if it fails, or else None."""
        try:
            await change_keys(operation, self.live[number % len(self.live)].agent, KeyChange(key))
        except CommandError as error:
            return error.body.messages
        if operation == USE:
            self.primary = key
        return None

    async def rotate(self, key):
        for step in ((INSTALL, key), (USE, key), (REMOVE, self.primary)):
            await self.command(*step)

    async def _start(self, member):
        flags, files, environ = member.settings
        place = {"node_name": member.name, "bind": member.bind, "rpc_addr": ""}
        config = load_config(profile.SETTINGS | place | flags, files, environ)
        seeds, member.stopped = self.live, trio.Event()

        async def serve(stopped, task_status):
            await run(config, task_status=task_status, handle_signals=False)
            stopped.set()

        with pytest.MonkeyPatch.context() as patch:
            patch.setattr(os, "environ", environ)
            member.agent = await self.nursery.start(serve, member.stopped)
        await member.agent.ready.wait()
        member.bind = str(where(member.agent))
        if seeds:
            await join(member.agent, *(seed.agent for seed in seeds))
        live = self.live
        await eventually(
            lambda: all(statuses(one.agent).get(other.name) == "alive" for one in live for other in live),
            f"{member.name} to be a member",
        )

    async def stop(self, member):
        member.agent.stop()
        member.agent = None
        await member.stopped.wait()


def play(scenario):
    """Run the async function `scenario` with a new cluster, on virtual time."""

    async def main(folder):
        async with trio.open_nursery() as nursery:
            await scenario(Cluster(folder, nursery))
            nursery.cancel_scope.cancel()

    with TemporaryDirectory() as folder, pytest.MonkeyPatch.context() as patch:
        mount_read_only(patch)
        trio.run(main, Path(folder), clock=clock_that_waits_for_threads(patch))


ways = st.sampled_from(SAVING_WAYS) | st.sampled_from(WAYS)
keys, numbers = st.sampled_from(KEYS), st.integers(0, MAX_MEMBERS - 1)
steps = st.one_of(
    st.tuples(st.just("command"), st.just(INSTALL), keys, numbers),
    st.tuples(st.just("command"), st.sampled_from([USE, USE, REMOVE]), keys, numbers),
    st.tuples(st.just("rotate"), keys),
    st.tuples(st.just("join"), ways),
    st.tuples(st.sampled_from(["restart", "restart", "crash"]), numbers),
)


@examples(40)
@given(st.lists(ways, min_size=1, max_size=3), st.lists(steps, min_size=3, max_size=10))
@example(["key file"] * 2, [("command", INSTALL, B), ("restart", 1), ("command", USE, B)])
@example(["keyring file"], [("command", INSTALL, B), ("join", "flag"), ("command", USE, B)])
@example(["unit"] * 2, [("crash", 1), ("rotate", B)])
@example(["key file"] * 3, [("restart", 0), ("crash", 0), ("restart", 2), ("restart", 0), ("crash", 0)])
@example(["unit"], [("command", INSTALL, B), ("command", USE, B), ("command", USE, A), ("join", "unit")])
def test_every_member_can_restart_and_rejoin_after_any_steps(first_members, steps):
    """The operator even goes on after a command has failed."""

    async def scenario(cluster):
        for name, *arguments in [*(("join", way) for way in first_members), *steps]:
            await getattr(cluster, name)(*arguments)
        for number in range(len(cluster.members)):
            await cluster.restart(number)
        assert {keys_of(member.agent)[0] for member in cluster.members} == {cluster.primary}
        assert await cluster.command(USE, cluster.primary) is None

    play(scenario)


@pytest.mark.parametrize("way", WAYS)
def test_rotation_survives_a_restart_or_its_first_command_names_the_member(way):
    async def scenario(cluster):
        await cluster.join("keyring file")
        await cluster.join(way)
        failures = await cluster.command(INSTALL, B)
        if way in SAVING_WAYS:
            assert failures is None
        else:
            assert list(failures) == ["m2"]
            assert "writable" in failures["m2"]
        await cluster.command(USE, B)
        await cluster.command(REMOVE, A)
        await cluster.restart(1)
        assert keys_of(cluster.members[1].agent) == [B if way in SAVING_WAYS else A]

    play(scenario)


def test_key_is_not_used_while_a_member_lacks_it():
    async def scenario(cluster):
        await cluster.join("unit")
        await cluster.command(INSTALL, B)
        await cluster.join("unit")
        assert await cluster.command(USE, B) == {"m2": LACKS_KEY}
        assert [keys_of(member.agent) for member in cluster.members] == [[A, B], [A]]
        await cluster.rotate(B)
        assert [keys_of(member.agent) for member in cluster.members] == [[B], [B]]

    play(scenario)


def test_key_is_not_removed_while_a_member_encrypts_with_it():
    async def scenario(cluster):
        await cluster.join("unit")
        await cluster.join("unit")
        await cluster.command(INSTALL, B)
        cluster.members[0].agent.driver.envelope.keyring.use(base64.b64decode(B))  # the other missed --use
        assert await cluster.command(REMOVE, A) == {"m2": USES_KEY}
        assert [keys_of(member.agent) for member in cluster.members] == [[B, A], [A, B]]

    play(scenario)


def test_key_is_not_used_while_a_member_does_not_respond():
    async def scenario(cluster):
        await cluster.join("unit")
        await cluster.join("unit")
        await cluster.command(INSTALL, B)
        await cluster.stop(cluster.members[1])
        assert await cluster.command(USE, B) == await cluster.command(INSTALL, B) == {"m2": NO_RESPONSE}
        assert keys_of(cluster.members[0].agent) == [A, B]

    play(scenario)


def test_key_beyond_a_truncated_list_is_not_used():
    async def scenario(cluster):
        await cluster.join("unit")
        for number in range(10, 60):
            key = base64.b64encode(bytes([number]) * 16).decode()
            await cluster.command(INSTALL, key)
        assert await cluster.command(USE, key) == {"m1": TOO_MANY_KEYS}

    play(scenario)


@pytest.mark.parametrize("last", [A, B])
def test_restarted_member_ignores_former_changes_that_gossip_still_repeats(last):
    async def scenario(cluster):
        await cluster.join("unit")
        await cluster.join("unit")
        for change in [(INSTALL, B), *[(USE, B), (USE, A)] * 5, (USE, last), (INSTALL, C), (REMOVE, C)]:
            await cluster.command(*change)
        await cluster.restart(1)
        first, second = (member.agent for member in cluster.members)
        await eventually(lambda: first.driver.node.stats()["query_queue"] == "0", "the end of the gossip")
        assert keys_of(second) == keys_of(first)

    play(scenario)
