"""The label ``gossip.weight``, from an inspection to the agent's tags."""

import pytest
import trio

from gossip.agent.agent import Extension
from gossip.agent.docker.announcer import Announcer
from gossip.agent.docker.containers import ContainerServer
from gossip.agent.docker.labels import LabelError, label_weight
from gossip.drain.weights import Weight, advertised_weights
from tests.integration.agent.docker.recorded import CONTAINERS, details
from tests.integration.agent.harness import eventually, running

NAME = next(iter(CONTAINERS))
CANARY = Weight(5, is_share=True)


@pytest.mark.parametrize(
    ("text", "weight"), [("5%", CANARY), (' "5%" ', CANARY), ("0", Weight(0)), ("", None)]
)
def test_the_label_is_a_weight_or_a_share(text, weight):
    assert label_weight(details(NAME, weight=text)) == weight


def test_an_invalid_label_is_quoted_in_the_error():
    with pytest.raises(LabelError, match=r"gossip\.weight is 'half'"):
        label_weight(details(NAME, weight="half"))


async def test_a_new_container_gets_the_weight_in_its_label_next_to_a_changed_weight():
    stable, canary = ContainerServer("1", "web", ":80"), ContainerServer("2", "web", ":81", CANARY)
    announcer = Announcer()
    docker = Extension(find_tags=announcer.find_tags)
    async with (
        running("a", "127.1.78.5", tags={"weight:web": "80@50"}, extension=docker) as agent,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(announcer.run, agent)
        announcer.update(agent, frozenset({stable, canary}))
        await eventually(lambda: "svc.web" in agent.driver.node.tags, "the announcement")
        weights = advertised_weights(agent.driver.node.tags, "web", [":80", ":81"])
        assert weights == {":80": Weight(50), ":81": CANARY}
        announcer.update(agent, frozenset({stable}))
        assert agent.driver.node.tags == {"svc.web": ":80", "weight:web": "80@50"}
        nursery.cancel_scope.cancel()
