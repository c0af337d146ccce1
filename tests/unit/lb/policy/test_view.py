"""The properties that the readers of a view rely on."""

import pytest

from lb.policy.view import Check, CheckState, Responses, ServerName, ServerView, Traffic


def test_each_traffic_state_is_usable_down_drained_or_without_weight():
    def having(flag: str) -> set[Traffic]:
        return {traffic for traffic in Traffic if getattr(ServerView(traffic), flag)}

    assert having("is_usable") == {Traffic.ACTIVE, Traffic.BACKUP, Traffic.STANDBY}
    assert having("is_drained") == {Traffic.DRAINED, Traffic.MAINTENANCE}
    assert having("is_down") == {Traffic.DOWN}
    assert having("is_reachable") == having("is_usable") | {Traffic.DRAINED, Traffic.NO_WEIGHT}


@pytest.mark.parametrize(
    ("check", "failure"),
    [
        (Check(CheckState.REFUSED, "Connection refused", "L4CON"), "Connection refused (L4CON)"),
        (Check(CheckState.FAILED, "DOWN"), "DOWN"),
        (Check(CheckState.PASSED, code="L4OK"), "not passed yet"),  # marked down by a command
    ],
)
def test_failure_says_why_a_server_is_down(check, failure):
    assert check.failure == failure


def test_timeouts_and_redirects_are_told_apart_from_other_results():
    checks = [Check(state, http_status=302) for state in CheckState]
    assert [each.state for each in checks if each.has_timed_out] == [CheckState.UNREACHABLE, CheckState.SLOW]
    assert [each.state for each in checks if each.is_redirect] == [CheckState.PASSED]
    assert [each.state for each in checks if not each.exists] == [CheckState.NONE]


def test_check_is_undecided_before_its_first_result_and_while_it_contradicts_the_state():
    assert [state for state in CheckState if Check(state).is_undecided] == [CheckState.PENDING]
    assert Check(CheckState.PASSED, is_changing=True).is_undecided
    assert Check(CheckState.REFUSED, is_changing=True).is_undecided


def test_server_name_is_printed_as_in_haproxy():
    assert str(ServerName("web", "a")) == "web/a"


def test_only_a_refused_or_unreachable_check_cannot_connect():
    states = {state for state in CheckState if Check(state).cannot_connect}
    assert states == {CheckState.REFUSED, CheckState.UNREACHABLE}


def test_responses_are_added_and_subtracted_field_by_field():
    fields = range(1, len(Responses.__struct_fields__) + 1)
    once, twice, thrice = (Responses(*(factor * each for each in fields)) for factor in (1, 2, 3))
    assert (once + twice, thrice - once) == (thrice, twice)
