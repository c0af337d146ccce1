"""The metrics use the names that Serf users graph, and a peer cannot add a time series."""

import re

from gossip.agent.http.metrics import checksum
from gossip.serving.exposition import Family, expose
from lb.status import reporter
from tests.integration.agent.harness import declare_failed, eventually, join, running
from tests.integration.agent.http.web import ask
from tests.tools import metrics_reference

HTTP = {"http": "127.0.0.1:0"}


async def scrape(agent) -> dict[str, float]:
    _, _, body = await ask(agent, "/metrics")
    lines = [line for line in body.decode().splitlines() if not line.startswith("#")]
    return {name: float(value) for name, _, value in (line.rpartition(" ") for line in lines)}


async def test_member_events_are_counted():
    async with running("a", "127.137.1.1", **HTTP) as a:
        async with running("b", "127.137.1.2") as b:
            await join(a, b)
            await eventually(lambda: len(b.driver.node.members()) == 2, "b to know a")
            found = await scrape(a)
            assert found['gossip_members{status="alive"}'] == 2
            assert found["gossip_view_checksum"] == checksum(b.driver.node.members())
        declare_failed(a, "b")
        found = await scrape(a)
    assert found["serf_member_join"] == 1
    assert found["serf_member_failed"] == 1
    assert found['memberlist_node_instances{node_state="dead"}'] == 1
    assert found["gossip_view_checksum"] == checksum(a.driver.node.members())


async def test_no_text_from_the_network_becomes_a_label():
    async with running("a", "127.137.1.3", **HTTP) as a:
        before = await scrape(a)
        async with running('b"} 1', "127.137.1.4", tags={"k": "v"}) as b:
            await join(a, b)
            assert (await scrape(a)).keys() == before.keys()


def test_labels_are_escaped():
    text = expose([Family("m", "gauge", "a\nb", {'"\\\n': 1}, "l")])
    assert text == '# HELP m a\\nb\n# TYPE m gauge\nm{l="\\"\\\\\\n"} 1\n'
    assert expose([Family("m", "gauge", "", {("a", '"'): 1}, ("k", "l"))]).endswith('m{k="a",l="\\""} 1\n')


async def test_metrics_reference_is_up_to_date():
    expected = await metrics_reference.reference()
    assert metrics_reference.PATH.read_text() == expected, "run: python -m tests.tools.metrics_reference"


async def test_every_scraped_metric_is_documented():
    async with running("a", "127.137.1.5", **HTTP) as agent:
        found = {name.partition("{")[0] for name in await scrape(agent)}
    documented = re.findall(r"^- `(\w+)", metrics_reference.PATH.read_text(), re.MULTILINE)
    assert {name for name in documented if "_lb_" not in name} == found


def test_metrics_reference_uses_every_source_of_the_load_balancer():
    sources = {name for name in vars(reporter) if name.endswith("_metrics")}
    assert sources
    assert sources <= vars(metrics_reference).keys()
