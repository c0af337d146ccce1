"""What the log and the status advise while the policy waits."""

from lb.decision_log import waits_and_remedies
from lb.policy.decision import PolicyPhase, PolicyState
from lb.policy.health import Health


def test_wait_without_a_remedy_adds_no_advice():
    def remedies(detail, health):
        return waits_and_remedies(PolicyState(PolicyPhase.HELD, detail), [health])[1]

    assert remedies("silent", Health.REFUSED) == ""
    assert remedies("minority,silent", Health.DOWN) == remedies("minority", Health.DOWN)
