"""A drained service stays drained while its containers change."""

import msgspec
import trio

from gossip.agent.agent import Extension
from gossip.agent.tasks.reload import Reloader
from gossip.drain.holds import Hold, Kind, Phase, Target, with_holds
from gossip.ipc.client import Client
from tests.integration.agent.harness import eventually, running


async def test_undrain_announces_the_current_containers(tmp_path):
    addresses = {"svc.web": ":32768 :32769"}
    file = tmp_path / "tags"
    docker = Extension(
        find_tags=lambda own, out: {tag: addresses[tag] for tag in addresses if tag not in own}
    )
    settings = {"tags_file": str(file), "rpc_addr": f"unix:{tmp_path}/rpc"}
    async with running("a", "127.1.78.9", extension=docker, **settings) as agent:
        agent.set_tags({"dc": "eu"})

        def send(tags, deleted):
            with Client(f"unix:{tmp_path}/rpc") as client:
                client.change_tags(tags, delete=deleted)

        async def change(tags, *deleted):
            await trio.to_thread.run_sync(send, tags, deleted)
            return dict(agent.driver.node.tags)

        def follow(**new):
            addresses.clear()
            addresses.update({f"svc.{name}": value for name, value in new.items()})
            agent.set_tags(agent.driver.node.tags)  # as the announcer does
            return dict(agent.driver.node.tags)

        old = agent.driver.node.tags["svc.web"]
        assert await change({"out.web": old}, "svc.web") == {"dc": "eu", "out.web": old}
        assert follow(web=":32769 :32770") == {"dc": "eu", "out.web": ":32769 :32770"}
        assert await change({"zone": "b"}) == {"dc": "eu", "zone": "b", "out.web": ":32769 :32770"}
        back = await change({"svc.web": old}, "out.web")
        assert back == {"dc": "eu", "zone": "b", "svc.web": ":32769 :32770"}
        assert follow(web=":32771") == {"dc": "eu", "zone": "b", "svc.web": ":32771"}
        assert "svc" not in file.read_text()


async def test_a_held_service_is_never_announced_after_a_restart_of_the_agent():
    hold = Hold("abc123", Kind.DRAIN, Phase.RUNNING, 1, (Target("web"),))

    found = {}
    docker = Extension(find_tags=lambda own, out: {} if {"svc.web", "out.web"} & own.keys() else dict(found))

    def announce(agent, ports):
        found["svc.web"] = ports
        agent.set_tags(agent.driver.node.tags)
        return agent.driver.node.tags

    async with running("a", "127.1.78.13", bind="127.1.78.13:7946", extension=docker) as agent:
        agent.set_tags(with_holds(announce(agent, ":32768"), [hold]))
    async with running("a", "127.1.78.13", bind="127.1.78.13:7946", extension=docker) as agent:
        assert announce(agent, ":32769") == {"out.web": ":32769", hold.tag: hold.value}
        assert announce(agent, ":32770") == {"out.web": ":32770", hold.tag: hold.value}
        agent.set_tags(with_holds(agent.driver.node.tags, []))
        assert (agent.driver.node.tags, agent.tags.own) == ({"svc.web": ":32770"}, {})


async def test_a_reload_keeps_a_service_drained():
    docker = Extension(find_tags=lambda own, out: {"svc.web": ":32768"})
    async with running("a", "127.1.78.10", tags={"dc": "eu"}, extension=docker) as agent:
        agent.set_tags({"dc": "eu"})
        agent.set_tags({"dc": "eu", "out.web": ":32768"})
        fresh = msgspec.structs.replace(agent.config, tags={"dc": "us"})
        reloader = Reloader(agent, lambda: fresh)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(reloader.run)
            reloader.request()
            await eventually(lambda: agent.tags.own == {"dc": "us"}, "the reload")
            nursery.cancel_scope.cancel()
        assert agent.driver.node.tags == {"dc": "us", "out.web": ":32768"}
