"""Load balancers announce the version of their drain protocol in a tag, which is compared as a number."""

from gossip.cli.balancers import balancers
from gossip.drain.protocol import TAG
from gossip.ipc.bodies import Member


def test_version_10_is_newer_than_version_2():
    tags = {"none": {}, "1": {TAG: "1"}, "2": {TAG: "2"}, "10": {TAG: "10"}}
    members = [Member(name, b"", 7946, tag, "alive", 1, 5, 2, 2, 5, 5) for name, tag in tags.items()]
    assert balancers(members) == {"1", "2", "10"}
    assert balancers(members, answer_use=True) == {"2", "10"}
