"""The next step towards a desired configuration follows from one observation."""

import pytest
from hypothesis import given
from hypothesis import strategies as st

from lb.haproxy.api.runtime import WorkerIdentity
from lb.haproxy.api.server_commands import ServerChange
from lb.haproxy.files.edit_backup import OnForeignEdit
from lb.haproxy.sync.change_detector import ChangeKind, ExternalChange
from lb.haproxy.sync.next_action import (
    MAX_UPDATES,
    NEW_SERVERS_TIMEOUT,
    ApplierSettings,
    ApplierState,
    Blocker,
    CertificateCheck,
    CheckCertificates,
    Confirm,
    Observation,
    RejectedConfig,
    Reload,
    Rollback,
    UpdateServers,
    Wait,
    WriteFile,
    next_action,
)
from lb.haproxy.sync.running_config import Mismatch, MismatchKind
from lb.haproxy.sync.runtime_update import ServerUpdate

OLD, NEW, NOW = b"old", b"new", 100.0
SETTINGS = ApplierSettings()
MISMATCH = Mismatch(MismatchKind.DIGEST, "another digest")
UPDATE = ServerUpdate(WorkerIdentity(1, 1), ServerChange(), NEW, is_done=False, is_trusted=True)
REJECTED = RejectedConfig(NEW, "a typo", 1, NOW + 10.0)
USER_EDIT = ExternalChange(ChangeKind.USER_EDIT)


def decide(state=None, settings=SETTINGS, **observed):
    observation = Observation(now=NOW, **{"file": OLD, "mismatch": MISMATCH, **observed})
    return next_action(NEW, observation, state or ApplierState(), settings)


def test_a_new_server_takes_a_runtime_update_and_a_file_but_no_reload():
    assert decide(update=UPDATE) == UpdateServers(UPDATE)
    assert decide(mismatch=None) == WriteFile(needs_reload=False)
    assert decide(file=NEW, mismatch=None) == Confirm()


def test_any_other_change_takes_a_file_and_a_reload():
    assert decide() == WriteFile(needs_reload=True)
    assert decide(file=NEW) == Reload()


def test_a_worker_that_updates_do_not_bring_in_line_is_reloaded():
    assert decide(ApplierState(updates=MAX_UPDATES), file=NEW, update=UPDATE) == Reload()


def test_the_file_is_written_although_its_reload_must_wait():
    state = ApplierState(reloaded_at=NOW - 1.0)
    assert decide(state) == WriteFile(needs_reload=True)
    assert decide(state, file=NEW) == Wait(Blocker.RECENT_RELOAD, SETTINGS.min_reload_interval - 1.0)


def test_new_servers_shorten_the_wait_for_old_workers():
    state = ApplierState(crowded_since=NOW - NEW_SERVERS_TIMEOUT)
    crowded = {"file": NEW, "old_workers": SETTINGS.max_old_workers}
    assert decide(state, **crowded).blocker is Blocker.OLD_WORKERS
    assert decide(state, **crowded, lacks_servers=True) == Reload()


@pytest.mark.parametrize(
    ("state", "change", "blocker"),
    [
        (ApplierState(rejected=REJECTED), None, Blocker.REJECTED),
        (ApplierState(), USER_EDIT, Blocker.USER_EDIT),
    ],
)
def test_servers_are_updated_while_the_file_must_wait(state, change, blocker):
    assert decide(state, external_change=change, update=UPDATE) == UpdateServers(UPDATE)
    assert decide(state, external_change=change).blocker is blocker


OBSERVATIONS = st.builds(
    Observation,
    now=st.just(NOW),
    file=st.sampled_from([None, OLD, NEW]),
    external_change=st.none() | st.builds(ExternalChange, st.sampled_from(ChangeKind)),
    mismatch=st.sampled_from([None, MISMATCH]),
    update=st.sampled_from([None, UPDATE]),
    old_workers=st.integers(0, 9),
    lacks_servers=st.booleans(),
)
STATES = st.builds(
    ApplierState,
    rejected=st.sampled_from([None, REJECTED]),
    needs_rollback=st.booleans(),
    reloaded_at=st.floats(0, NOW),
    crowded_since=st.none() | st.floats(0, NOW),
    updates=st.integers(0, MAX_UPDATES),
)


@given(OBSERVATIONS, STATES, st.sampled_from(OnForeignEdit))
def test_no_action_loses_an_edit_or_reloads_the_wrong_file(observed, state, on_foreign_edit):
    action = next_action(NEW, observed, state, ApplierSettings(on_foreign_edit=on_foreign_edit))
    change = observed.external_change
    assert isinstance(action, Rollback) is state.needs_rollback
    if isinstance(action, WriteFile | Reload):
        assert state.rejected is None
        assert change is None or on_foreign_edit is OnForeignEdit.RESTORE
        assert change is None or change.kind not in (ChangeKind.USER_EDIT, ChangeKind.UNREADABLE)
    if isinstance(action, Reload | Confirm):
        assert observed.file == NEW
        assert isinstance(action, Confirm) is (observed.mismatch is None)
    if isinstance(action, Wait):
        assert action.seconds > 0


def decide_renewal(check, reloaded_at=0.0):
    state = ApplierState(certificate_check=check, reloaded_at=reloaded_at)
    return decide(state, file=NEW, mismatch=None, new_certificates="new")


def test_changed_certificates_are_checked_and_then_reloaded_like_any_other_change():
    accepted = CertificateCheck("new", "", NOW)
    assert (
        decide_renewal(None) == decide_renewal(CertificateCheck("old", "", NOW)) == CheckCertificates("new")
    )
    assert decide_renewal(accepted) == Reload()
    assert decide_renewal(accepted, reloaded_at=NOW).blocker is Blocker.RECENT_RELOAD


def test_rejected_certificates_are_not_loaded_and_are_checked_again_later():
    assert decide_renewal(CertificateCheck("new", "wrong key", NOW)) == Confirm()
    long_ago = NOW - SETTINGS.retry_delay
    assert decide_renewal(CertificateCheck("new", "wrong key", long_ago)) == CheckCertificates("new")
