"""The reader's cache does not hide a change of a single field of a member."""

import pytest

from gossip.serf.members import MemberStatus, SerfMember
from gossip.serf.tags import encode_tags
from lb.policy.observations import MemberReader
from lb.policy.plan import PlanConfig
from tests.unit.swim.harness import alive, host

META = encode_tags({"svc.web": "80"})


@pytest.mark.parametrize(
    ("field", "value"),
    [
        ("status", MemberStatus.FAILED),
        ("changed_at", 5.0),
        ("alive", alive("n1", meta=META, addr=host("n2"))),
        ("alive", alive("n1", meta=encode_tags({"svc.web": "81"}))),
    ],
)
def test_changed_member_is_read_like_a_new_member(field, value):
    member = SerfMember(alive("n1", meta=META), MemberStatus.ALIVE, 1, 0.0)
    used, fresh = (MemberReader(PlanConfig(), pytest.fail) for _ in range(2))
    before = used.state_of(member)
    setattr(member, field, value)
    assert used.state_of(member) == fresh.state_of(member) != before
    assert used.observe(member) == fresh.observe(member)
