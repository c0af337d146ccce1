"""How long a failed member counts as a sign of a network partition."""

from lb.policy.inputs import PolicyInputs
from lb.policy.partition import UnexplainedFailures


def test_failure_counts_for_five_minutes():
    failures = UnexplainedFailures()
    failures.note_failure("web-1", now=10.0)
    assert failures.count(now=309.0) == 1
    assert failures.count(now=310.0) == 0


def test_node_is_isolated_after_four_probe_intervals_without_a_message():
    inputs = PolicyInputs(suspects=frozenset(), probe_interval=5, last_heard=100, others_alive=2)
    assert [inputs.is_isolated(now) for now in (120, 120.1)] == [False, True]
