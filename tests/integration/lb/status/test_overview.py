"""The balancer beside its agent: on the API and in the metrics."""

import pytest
import trio

from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.api.statistics import ServerStatistics, parse_in_batches
from lb.haproxy.config.parser import ServerName
from tests.support.lb_cluster import TIMEOUT, balanced_site
from tests.support.urls import urlopen
from tests.support.waiting import eventually


@pytest.mark.haproxy
def test_a_server_is_shown_as_gossip_and_as_haproxy_see_it_and_why_it_is_held(tmp_path):
    with balanced_site(tmp_path) as site:
        site.add("web-1")
        site.add("web-2")
        site.kill("web-2", server_too=False)
        eventually(lambda: site.ask("/v1/lb")["phase"] == "held", TIMEOUT, "the hold")
        told = site.ask("/v1/lb")
        with urlopen(f"{site.page}/metrics", timeout=10) as answer:
            metrics = answer.read().decode()
    (row,) = [row for row in told["servers"] if row["member"] == "web-2"]
    assert (row["gossip"], row["haproxy"], row["sessions"]) == ("failed", "UP", 0)
    assert row["notes"] == ["held: disputed"]
    assert "haproxy to report the servers DOWN" in told["waits_for"]
    assert {change["member"]: change["what"] for change in told["changes"]} == {
        "web-1": "added",
        "web-2": "added",
    }
    assert 'gossip_lb_serving{backend="web"} 2\n' in metrics
    assert "gossip_lb_held 1\n" in metrics
    assert 'gossip_lb_phase{phase="held"} 1\n' in metrics
    assert 'gossip_lb_servers{haproxy="UP"} 2\n' in metrics


def test_statistics_are_read_by_the_names_of_their_columns():
    table = "# pxname,svname,qcur,scur,status,\nweb,a,0,3,UP 1/3,\n\n"
    assert trio.run(parse_in_batches, table) == {ServerName("web", "a"): ServerStatistics("UP 1/3", 3)}


@pytest.mark.parametrize("table", ["# pxname,svname\nweb,a\n", "# pxname,svname,scur,status\nweb,a,x,UP\n"])
def test_another_answer_is_refused(table):
    with pytest.raises(HAProxyError, match="not a table"):
        trio.run(parse_in_batches, table)
