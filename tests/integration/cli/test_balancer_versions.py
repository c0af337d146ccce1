"""Load balancers announce the version of their drain protocol in a tag, which is compared as a number."""

from gossip.deploy.balancers import known_balancers
from gossip.deploy.host import ClusterView, MemberView
from gossip.drain.protocol import TAG


def test_version_10_is_newer_than_version_2():
    others = [MemberView(version, "alive", {TAG: version}) for version in ("1", "2", "10")]
    assert known_balancers(ClusterView(MemberView("none", "alive", {}), others)) == {"1": 1, "2": 2, "10": 10}
