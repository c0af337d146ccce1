"""When a difference between HAProxy and the desired configuration counts as a fault."""

import pytest

from lb.haproxy.sync.status import GRACE, Blocker, SyncStatus


def test_start_time_stays_until_haproxy_is_up_to_date():
    status = SyncStatus().followed_by(None, "first", 1.0).followed_by(Blocker.REJECTED, "second", 2.0)
    assert status == SyncStatus(Blocker.REJECTED, "second", 1.0)
    assert status.followed_by(None, "", 3.0) == SyncStatus()
    assert SyncStatus().fault(1000.0) == ""


@pytest.mark.parametrize("blocker", [None, *Blocker])
def test_invalid_input_is_a_fault_at_once_a_scheduled_reload_never_and_the_rest_after_a_while(blocker):
    status = SyncStatus(blocker, "why", 100.0)
    assert bool(status.fault(100.0 + GRACE)) is (blocker in (Blocker.RENDER_FAILED, Blocker.REJECTED_EDIT))
    assert bool(status.fault(101.0 + GRACE)) is (blocker not in (Blocker.RECENT_RELOAD, Blocker.OLD_WORKERS))


def test_commands_keep_waiting_for_blockers_that_pass():
    passing = {blocker.name for blocker in Blocker if not SyncStatus(blocker).needs_operator}
    assert passing == {
        "FROZEN",
        "USER_EDIT",
        "REJECTED",
        "RECENT_RELOAD",
        "OLD_WORKERS",
        "CERTIFICATE_WRITER",
        "SLOW_WORKER",
    }
