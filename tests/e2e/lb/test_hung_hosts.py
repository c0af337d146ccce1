"""When hosts with agents hang or vanish under load, other servers take over their waiting requests."""

from pathlib import Path

import pytest

from tests.e2e.lb.host_failures import Case, Fault, run_alone

pytestmark = [pytest.mark.soak, pytest.mark.haproxy, pytest.mark.needs("netns", "iptables")]


@pytest.mark.parametrize(
    ("case", "longest"),
    [
        (Case(fault=Fault.FREEZE), 3.0),
        (Case(fault=Fault.FREEZE, hosts=10, failing=3), 3.0),
        (Case(fault=Fault.VANISH), 2.5),
        (Case(fault=Fault.VANISH, hosts=20, failing=4), 2.5),
    ],
    ids=["1 of 5 frozen", "3 of 10 frozen", "1 of 5 vanished", "4 of 20 vanished"],
)
def test_no_request_fails_or_waits_for_long(case: Case, longest: float, tmp_path: Path, show) -> None:
    found = run_alone(case, tmp_path)
    show(f"{case.failing} of {case.hosts} {case.fault}: {found}")
    assert found["failures"] == {}
    assert found["slowest"] <= longest
    assert found["reloads"] == 0
