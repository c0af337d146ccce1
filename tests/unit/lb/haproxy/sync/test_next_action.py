"""The next step towards a desired configuration follows from one observation."""

from itertools import product

import pytest
from msgspec.structs import replace

from lb.haproxy.api.runtime_commands import ServerChange
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.files.edit_backup import OnForeignEdit
from lb.haproxy.sync.change_detector import ChangeKind, ExternalChange
from lb.haproxy.sync.next_action import (
    MAX_UPDATES,
    NEW_SERVERS_TIMEOUT,
    OLD_WORKERS_POLL_INTERVAL,
    Action,
    ApplierSettings,
    ApplierState,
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
from lb.haproxy.sync.renewal import Renewal
from lb.haproxy.sync.running_config import Mismatch, MismatchKind
from lb.haproxy.sync.runtime_update import ServerUpdate
from lb.haproxy.sync.status import Blocker
from lb.policy.view import WorkerIdentity

OLD, NEW, NOW = b"old", b"new", 100.0
SETTINGS = ApplierSettings()
MISMATCH = Mismatch(MismatchKind.DIGEST, "another digest")
UPDATE = ServerUpdate(WorkerIdentity(1, 1), ServerChange(), parse_config(NEW), is_done=False, is_trusted=True)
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


def test_a_worker_that_responds_slowly_is_not_reloaded():
    slow = Mismatch(MismatchKind.SLOW_RESPONSE, "timed out")
    assert decide(file=NEW, mismatch=slow).blocker is Blocker.SLOW_WORKER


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


def test_untrusted_worker_gets_one_update_and_a_finished_update_is_not_repeated():
    untrusted = replace(UPDATE, is_trusted=False)
    assert decide(file=NEW, update=untrusted) == UpdateServers(untrusted)
    assert decide(ApplierState(updates=1), file=NEW, update=untrusted) == Reload()
    assert decide(ApplierState(updates=1), file=NEW, update=UPDATE) == UpdateServers(UPDATE)
    assert decide(file=NEW, update=replace(UPDATE, is_done=True)) == Reload()


def test_rejection_delays_only_the_same_configuration_and_only_until_its_retry():
    assert decide(ApplierState(rejected=REJECTED)) == Wait(Blocker.REJECTED, 10.0)
    late = ApplierState(rejected=replace(REJECTED, retry_at=NOW + 600.0))
    assert decide(late) == Wait(Blocker.REJECTED, SETTINGS.reconcile_interval)
    for rejected in (replace(REJECTED, content=OLD), replace(REJECTED, retry_at=NOW)):
        assert decide(ApplierState(rejected=rejected)) == WriteFile(needs_reload=True)


def test_wait_for_old_workers_begins_at_their_limit_and_ends_at_its_own():
    limit, longest = SETTINGS.max_old_workers, SETTINGS.max_old_workers_wait
    assert decide(file=NEW, old_workers=limit - 1) == Reload()
    for since, waits in ((None, True), (NOW - longest + 1, True), (NOW - longest, False)):
        action = decide(ApplierState(crowded_since=since), file=NEW, old_workers=limit)
        assert action == (Wait(Blocker.OLD_WORKERS, OLD_WORKERS_POLL_INTERVAL) if waits else Reload())
    assert (
        decide(ApplierState(reloaded_at=NOW), file=NEW, old_workers=limit).seconds
        == SETTINGS.min_reload_interval
    )
    assert decide(ApplierState(reloaded_at=NOW - SETTINGS.min_reload_interval), file=NEW) == Reload()


def combinations(kind, **choices):
    return [kind(**dict(zip(choices, values, strict=True))) for values in product(*choices.values())]


OBSERVATIONS = combinations(
    Observation,
    now=[NOW],
    file=[None, OLD, NEW],
    external_change=[None, *map(ExternalChange, ChangeKind)],
    mismatch=[None, MISMATCH],
    update=[None, UPDATE],
    renewal=[None, Renewal(None, None, None, [], "old", "new")],
    new_certificates=[None, "new"],
    old_workers=[0, SETTINGS.max_old_workers],
)
STATES = combinations(
    ApplierState,
    rejected=[None, REJECTED],
    certificate_check=[None, CertificateCheck("new", "", NOW), CertificateCheck("new", "wrong key", NOW)],
    needs_rollback=[False, True],
    reloaded_at=[0.0, NOW],
    updates=[0, MAX_UPDATES],
)


@pytest.mark.parametrize("on_foreign_edit", OnForeignEdit)
def test_each_action_is_chosen_exactly_when_it_is_safe_and_needed(on_foreign_edit):
    settings, chosen = ApplierSettings(on_foreign_edit=on_foreign_edit), set()
    for observed, state in product(OBSERVATIONS, STATES):
        action = next_action(NEW, observed, state, settings)
        chosen.add(type(action))
        assert type(action) is expected_action(observed, state, on_foreign_edit), (observed, state)
        assert not isinstance(action, Wait) or action.seconds > 0
    assert chosen == set(Action.__args__)


def expected_action(observed, state, on_foreign_edit):
    """State the condition of each action on its own, and return the only action whose condition holds."""
    kind = observed.external_change and observed.external_change.kind
    is_held = kind not in (None, ChangeKind.USER_EDIT) and on_foreign_edit is OnForeignEdit.HOLD
    may_act = not state.needs_rollback and not is_held and kind is not ChangeKind.UNREADABLE
    matches = observed.file == NEW and observed.mismatch is None
    check = state.certificate_check
    is_unchecked = observed.new_certificates is not None and check is None
    is_renewed = observed.new_certificates is not None and check is not None and not check.problem
    can_update = not matches and observed.update is not None and state.updates == 0
    may_change = may_act and not can_update and kind is not ChangeKind.USER_EDIT and state.rejected is None
    may_reload = may_change and observed.file == NEW and state.reloaded_at == 0 and observed.old_workers == 0
    is_outdated = not matches or is_renewed
    conditions = {
        Rollback: state.needs_rollback,
        Confirm: may_act and matches and not is_unchecked and not is_renewed,
        CheckCertificates: may_act and matches and is_unchecked,
        UpdateServers: may_act and can_update,
        WriteFile: may_change and observed.file != NEW,
        Renewal: may_change and observed.file == NEW and is_outdated and observed.renewal is not None,
        Reload: may_reload and is_outdated and observed.renewal is None,
    }
    [action] = [action for action, holds in conditions.items() if holds] or [Wait]
    return action


def test_a_renewal_shortens_the_wait_for_old_workers():
    renewed = {
        "file": NEW,
        "mismatch": None,
        "new_certificates": "new",
        "old_workers": SETTINGS.max_old_workers,
    }
    state = ApplierState(certificate_check=CertificateCheck("new", "", NOW), crowded_since=NOW - 1.0)
    assert decide(state, **renewed).blocker is Blocker.OLD_WORKERS
    assert decide(replace(state, crowded_since=NOW - NEW_SERVERS_TIMEOUT), **renewed) == Reload()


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


def test_no_reload_reads_a_certificate_file_that_is_being_written():
    outdated = Mismatch(MismatchKind.DIGEST, "another digest")
    assert (
        decide(file=NEW, mismatch=outdated, has_certificate_writer=True).blocker is Blocker.CERTIFICATE_WRITER
    )
