"""An outcome of any size fits into a response without changing its totals."""

from hypothesis import given
from hypothesis import strategies as st

from lb.status.command_results import MAX_OUTCOME_BYTES, CommandOutcome, ServerGroup

GROUPS = st.builds(
    lambda gets, length, count: ServerGroup(gets, "r" * length, count, ("web/" + "s" * 60,) * count),
    st.booleans(),
    st.integers(0, 400),
    st.integers(1, 120),
)


def totals(outcome: CommandOutcome) -> list[int]:
    return [
        sum(each.count for each in outcome.groups if each.gets_requests is gets) for gets in (True, False)
    ]


@given(st.lists(GROUPS, max_size=8), st.sampled_from(["", "u" * 2000]))
def test_an_encoded_outcome_fits_and_keeps_its_totals(groups, unknown):
    outcome = CommandOutcome(tuple(groups), unknown)
    encoded = outcome.encode()
    assert len(encoded) <= MAX_OUTCOME_BYTES
    received = CommandOutcome.decode(encoded)
    assert (totals(received), bool(received.unknown)) == (totals(outcome), bool(unknown))


def test_an_invalid_response_is_an_unknown_outcome():
    assert "invalid" in CommandOutcome.decode(b"\xc1").unknown
