"""The tags respect their size limit with many small announcements of containers."""

from hypothesis import example, given
from hypothesis import strategies as st

from gossip.agent.docker.announcer import allocate
from gossip.agent.docker.containers import ContainerServer
from gossip.drain.weights import Weight
from gossip.serf.tags import encode_tags


@given(st.integers(1, 40), st.integers(0, 10), st.sampled_from([None, Weight(1), Weight(5, is_share=True)]))
@example(1, 0, Weight(1))
def test_many_short_services_addresses_and_weights_fit(services, drained, weight):
    servers = [ContainerServer("", f"s{port % services}", f":{port}", weight) for port in range(1, 150)]
    allocation = allocate(servers, {}, {f"svc.d{number}" for number in range(drained)})
    assert allocation.omitted
    assert len(encode_tags(allocation.tags)) <= 512
