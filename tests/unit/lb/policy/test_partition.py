"""How long a failed member counts as a sign of a network partition."""

from lb.policy.partition import UnexplainedFailures


def test_failure_counts_for_five_minutes():
    failures = UnexplainedFailures()
    failures.note_failure("web-1", now=10.0)
    assert failures.count(now=309.0) == 1
    assert failures.count(now=310.0) == 0
