"""Deploys that act in any order never exceed the limit, and all get a turn."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.drain.holds import Hold, Kind, Phase, Target
from gossip.drain.turns import Condition, Deploy, Turn, deploy_limit, turn


def step(name: str, holds: dict[str, Hold], limit: int) -> None:
    """Let one deploy act on what a load balancer tells it."""
    hold = holds[name]
    if hold.phase is Phase.RUNNING:
        del holds[name]
        return
    verdict, _ = turn(Deploy(name, hold), [Deploy(*each) for each in holds.items()], limit)
    if verdict is Turn.TAKEN:
        holds[name] = hold.in_phase(Phase.WAITING)
    elif verdict is Turn.FREE:
        holds[name] = hold.in_phase(Phase.RUNNING if hold.phase is Phase.CLAIMING else Phase.CLAIMING)


@given(
    st.lists(st.integers(0, 3), min_size=6, max_size=6),
    st.integers(1, 3),
    st.lists(st.integers(0, 5), min_size=10, max_size=60),
)
def test_no_more_deploys_than_the_limit_run_and_none_waits_forever(starts, limit, order):
    holds: dict[str, Hold] = {}
    for number in order:  # a hold may arrive after one that started later
        if (name := f"web-{number}") in holds:
            step(name, holds, limit)
        else:
            holds[name] = Hold(name, Kind.DEPLOY, Phase.CLAIMING, starts[number], (Target("web"),))
        assert sum(hold.phase is Phase.RUNNING for hold in holds.values()) <= limit
    for _ in range(4 * len(holds)):
        for name in list(holds):
            step(name, holds, limit)
    assert not holds


@given(st.lists(st.sampled_from([Phase.WAITING, Phase.CLAIMING, Phase.FAILED]), max_size=6))
def test_the_earliest_deploy_never_gives_way_to_one_that_has_not_started(phases):
    first, *later = (
        Deploy(f"web-{since}", Hold("id", Kind.DEPLOY, phase, since, (Target("web"),)))
        for since, phase in enumerate([Phase.CLAIMING, *phases])
    )
    assert turn(first, later, 1)[0] is (Turn.CONTESTED if Phase.CLAIMING in phases else Turn.FREE)


@given(
    st.lists(
        st.tuples(st.integers(0, 3), st.lists(st.sampled_from(Condition), min_size=4, max_size=4)),
        max_size=40,
    )
)
def test_the_limit_holds_however_the_conditions_of_the_hosts_change(steps):
    holds = {
        number: Hold(f"{number}", Kind.DEPLOY, Phase.CLAIMING, number, (Target("web"),))
        for number in range(4)
    }
    for number, conditions in steps:
        deploys = [Deploy(f"{each}", holds[each], conditions[each]) for each in holds]
        verdict, _ = turn(deploys[number], deploys, 1)
        if holds[number].is_waiting and verdict is not Turn.CONTESTED:
            granted = Phase.RUNNING if holds[number].phase is Phase.CLAIMING else Phase.CLAIMING
            holds[number] = holds[number].in_phase(granted if verdict is Turn.FREE else Phase.WAITING)
        assert sum(hold.phase is Phase.RUNNING for hold in holds.values()) <= 1


@pytest.mark.parametrize("text", ["0", "0%", "101%", "", "two", "1.5", "²", "9" * 7])
def test_an_invalid_limit_is_rejected(text):
    with pytest.raises(ValueError, match="write 2 or 25%"):
        deploy_limit(text, 10)


def test_a_percentage_is_rounded_down_but_allows_one_deploy():
    assert [deploy_limit("25%", hosts) for hosts in (0, 1, 7, 8, 10)] == [1, 1, 1, 2, 2]
    assert deploy_limit("3", 100) == 3
