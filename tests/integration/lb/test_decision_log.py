"""The log lines about server changes, waits and rejected members."""

from dataclasses import dataclass

import pytest

from lb.decision_log import _WAITS, MAX_NAMES, MAX_REMEMBERED_PROBLEMS, DecisionLog
from lb.policy.decision import Change, ChangeDetails, Decision, PlanStep, PolicyPhase, PolicyState, Reason
from lb.policy.health import Health
from lb.policy.plan import MappedName, PlanConfig, Registration, Rejection, make_plan
from lb.policy.rules import WaitReason


@pytest.fixture(autouse=True)
def _all_levels(caplog: pytest.LogCaptureFixture) -> None:
    caplog.set_level("INFO")


def line(caplog: pytest.LogCaptureFixture) -> tuple[str, str, dict[str, object]]:
    (record,) = caplog.records
    return record.levelname, record.getMessage(), vars(record)


def test_rejected_member_is_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    events = DecisionLog()
    for _ in range(3):
        events.complain(Rejection("a", "port tag is not a port"))
    level, text, fields = line(caplog)
    assert (level, text) == ("WARNING", "member ignored")
    assert (fields["member"], fields["reason"]) == ("a", "port tag is not a port")


def test_replaced_name_is_logged_once(caplog: pytest.LogCaptureFixture) -> None:
    events = DecisionLog()
    for _ in range(2):
        events.complain(MappedName("a b", "a-b-1"))
    _, text, fields = line(caplog)
    assert (text, fields["member"], fields["server"]) == ("member renamed", "a b", "a-b-1")


@pytest.mark.parametrize(("excess", "logged"), [(0, 0), (1, 1)])
def test_remembered_problems_are_bounded(caplog: pytest.LogCaptureFixture, excess: int, logged: int) -> None:
    events = DecisionLog()
    events.complain(Rejection("first", "x"))
    for number in range(MAX_REMEMBERED_PROBLEMS - 1 + excess):
        events.complain(Rejection(str(number), "x"))
    caplog.clear()
    events.complain(Rejection("first", "x"))
    assert len(caplog.records) == logged


def step(before: list[str], after: list[str], account: ChangeDetails) -> PlanStep:
    config = PlanConfig()
    plans = [
        make_plan([Registration("web", m, "10.0.0.1", 80 + int(m[1:]), 100) for m in ms], config).plan
        for ms in (before, after)
    ]
    return PlanStep(Decision((), (account.change,), {}, 0.0, (account,)), *plans)


@dataclass
class Case:
    """A server change, and the log line that is expected for it."""

    before: list[str]
    after: list[str]
    account: ChangeDetails
    level: str
    text: str
    fields: dict[str, object]


CASES = {
    "a failure": Case(
        ["w1", "w2"],
        ["w2"],
        ChangeDetails(Change("w1", Reason.FAILED, "", "web"), ("w2", "lb"), 1.5, Health.DOWN),
        "WARNING",
        "server removed",
        {
            "server": "web/w1",
            "addr": "10.0.0.1:81",
            "reason": "failed",
            "said_by": "w2,lb",
            "after": 1.5,
            "haproxy": "DOWN",
        },
    ),
    "an arrival": Case(
        [],
        ["w1"],
        ChangeDetails(Change("w1", Reason.ARRIVED, "", "web"), ("w1",), 0.5, Health.UNKNOWN),
        "INFO",
        "server added",
        {"server": "web/w1", "reason": "arrived", "said_by": "w1"},
    ),
    "a replacement": Case(
        ["w1"],
        [],
        ChangeDetails(Change("w1", Reason.REPLACED, "w9", "web"), ("w2",), 3.0, Health.DOWN),
        "INFO",
        "server removed",
        {"reason": "replaced", "successor": "w9"},
    ),
    "an absence": Case(
        ["w1"],
        [],
        ChangeDetails(Change("w1", Reason.ABSENT, "", "web"), (), 20.0, Health.DOWN),
        "WARNING",
        "server removed",
        {"reason": "absent", "said_by": "nobody"},
    ),
    "a move": Case(
        ["w1"],
        ["w1"],
        ChangeDetails(Change("w1", Reason.CHANGED, "", "web"), ("w1",), 0.0, Health.UP),
        "INFO",
        "server changed",
        {"haproxy": "UP"},
    ),
}


@pytest.mark.parametrize("case", CASES.values(), ids=CASES)
def test_server_change_is_one_line_with_the_reason_and_the_reporters(
    case: Case, caplog: pytest.LogCaptureFixture
) -> None:
    DecisionLog().log_changes(step(case.before, case.after, case.account))
    level, text, fields = line(caplog)
    assert (level, text) == (case.level, case.text)
    assert {key: fields[key] for key in case.fields} == case.fields


def test_member_that_never_had_a_server_is_not_logged(caplog: pytest.LogCaptureFixture) -> None:
    DecisionLog().log_changes(
        step([], [], ChangeDetails(Change("w1", Reason.ARRIVED, "", "web"), (), 0.0, Health.UNKNOWN))
    )
    assert caplog.records == []


def test_unsafe_member_name_is_logged_next_to_the_server_name(caplog: pytest.LogCaptureFixture) -> None:
    plan = make_plan([Registration("web", "w;1", "10.0.0.1", 80, 100)], PlanConfig()).plan
    account = ChangeDetails(Change("w;1", Reason.ARRIVED, "", "web"), ("w;1",), 0.0, Health.UNKNOWN)
    empty = make_plan((), PlanConfig()).plan
    DecisionLog().log_changes(PlanStep(Decision((), (account.change,), {}, 0.0, (account,)), empty, plan))
    assert line(caplog)[2]["member"] == "w;1"


def test_wait_is_logged_with_its_cause_the_kept_servers_and_the_remedy(
    caplog: pytest.LogCaptureFixture,
) -> None:
    DecisionLog().log_state(PolicyState(PolicyPhase.HELD, "disputed"), "observing", 2.0, ["web-1", "web-2"])
    level, text, fields = line(caplog)
    assert (level, text) == ("WARNING", "state changed")
    assert (fields["state"], fields["previous"], fields["for"]) == ("held(disputed)", "observing", 2.0)
    assert fields["kept"] == "web-1,web-2"
    assert "DOWN" in str(fields["waits_for"])
    assert "restart the agents" in str(fields["do"])


def test_state_without_a_wait_has_no_extra_fields(caplog: pytest.LogCaptureFixture) -> None:
    DecisionLog().log_state(PolicyState(PolicyPhase.OBSERVE), "settling", 0.5, [])
    level, _, fields = line(caplog)
    assert level == "INFO"
    assert not {"waits_for", "kept", "do"} & fields.keys()


def test_a_line_names_some_servers_and_counts_the_rest(caplog: pytest.LogCaptureFixture) -> None:
    DecisionLog().log_state(
        PolicyState(PolicyPhase.WAITING, "minority"), "", 0.0, [f"w{i}" for i in range(MAX_NAMES + 2)]
    )
    assert str(line(caplog)[2]["kept"]).endswith("w9 and 2 more")


def test_backend_change_is_logged_as_a_removal_and_an_addition(
    caplog: pytest.LogCaptureFixture,
) -> None:
    config = PlanConfig(backends=("api", "web"))
    before, after = (
        make_plan([Registration(backend, "w1", "10.0.0.1", 80, 100)], config).plan
        for backend in ("web", "api")
    )
    accounts = (
        ChangeDetails(Change("w1", Reason.ARRIVED, "", "api"), ("w1",), 0.0, Health.UNKNOWN),
        ChangeDetails(Change("w1", Reason.WITHDRAWN, "", "web"), ("w1",), 0.0, Health.UP),
    )
    changes = tuple(account.change for account in accounts)
    DecisionLog().log_changes(PlanStep(Decision((), changes, {}, 0.0, accounts), before, after))
    assert [(r.getMessage(), vars(r)["server"]) for r in caplog.records] == [
        ("server added", "api/w1"),
        ("server removed", "web/w1"),
    ]


def test_every_wait_reason_has_a_log_message() -> None:
    assert set(_WAITS) == set(WaitReason)


def test_full_backend_is_logged_as_an_error_and_its_recovery_as_info(
    caplog: pytest.LogCaptureFixture,
) -> None:
    events = DecisionLog()
    events.log_capacity({"web": 3})
    events.log_capacity({"web": 4})
    events.log_capacity({})
    assert [(r.levelname, r.getMessage()) for r in caplog.records] == [
        ("ERROR", "backend is full: new servers wait"),
        ("INFO", "backend has room again"),
    ]
