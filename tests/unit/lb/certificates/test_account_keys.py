"""Each account binding has its own ACME account, and a change of the binding loses none."""

import pytest

from lb.certificates.automatic.storage import MAX_EARLIER_ACCOUNTS, Storage


@pytest.fixture
def storage(tmp_path):
    return Storage(tmp_path, "https://authority.invalid/directory")


def test_corrected_key_id_finds_its_account_again(storage):
    key = storage.account_key("right")
    assert storage.account_key("typo") != key
    assert storage.account_key("right") == key


def test_removed_binding_keeps_the_last_account(storage):
    unbound, bound = storage.account_key(), storage.account_key("kid")
    assert storage.account_key() == bound != unbound


def test_replacement_of_an_ended_account_keeps_the_other_accounts(storage):
    earlier, ended = storage.account_key("earlier"), storage.account_key("ended")
    assert storage.replace_account(ended, 1e9)
    assert storage.account_key("earlier") == earlier
    assert storage.account_key("ended") != ended


@pytest.mark.parametrize(
    ("later", "is_kept"), [(MAX_EARLIER_ACCOUNTS, True), (MAX_EARLIER_ACCOUNTS + 1, False)]
)
def test_oldest_account_is_dropped_above_the_limit(storage, later, is_kept):
    oldest = storage.account_key("oldest")
    for number in range(later):
        storage.account_key(f"kid-{number}")
    assert (storage.account_key("oldest") == oldest) is is_kept
