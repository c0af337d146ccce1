"""`Orders` and its client processes, against an authority that is as strict as Let's Encrypt."""

import base64
import shutil
import threading
import time
from collections.abc import Iterator
from email.utils import formatdate

import pytest
import trio
import trio.testing
from cryptography.hazmat.primitives.asymmetric import ec
from josepy import JWK
from msgspec.structs import replace

from lb.certificates.automatic import scheduler
from lb.certificates.automatic.scheduler import DAY, HOUR
from tests.integration.lb.certificates.harness import store_certificate
from tests.integration.lb.certificates.ordering_site import API, SHOP, Site
from tests.support.strict_authority import (
    RENEWAL_INFO_INTERVAL,
    ProblemError,
    StrictAuthority,
    strict_authority,
)
from tests.support.waiting import TIMEOUT, eventually_async

pytestmark = pytest.mark.trio
slow = pytest.mark.system  # each attempt starts a client process, which polls once a second

SECRET = b"\xfb\xff" * 16
KEY = base64.urlsafe_b64encode(SECRET).decode().rstrip("=")


@pytest.fixture
def authority(tmp_path, monkeypatch) -> Iterator[StrictAuthority]:
    monkeypatch.setenv("no_proxy", "*")
    # No backoff ends by itself, so every further attempt has a cause that the test can see.
    monkeypatch.setattr(scheduler, "FIRST_BACKOFF", HOUR)
    with strict_authority(tmp_path) as running:
        yield running


@pytest.fixture
def site(authority, tmp_path) -> Site:
    return Site(authority, tmp_path)


@pytest.fixture
def _far_from_utc() -> Iterator[None]:
    """Set a time zone in which it shows if the client reads a date as local time."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("TZ", "EAST-9")
        yield
    time.tzset()


def reject(authority: StrictAuthority, resource: str, problem: ProblemError) -> None:
    def before(requested: str) -> None:
        if requested == resource:
            raise problem

    authority.before = before


def after(seconds: float, began: float):
    """Match the time `seconds` after any moment between `began` and now. A date has only whole seconds."""
    return pytest.approx(began + seconds, abs=time.time() - began + 1)


def accept_everything(authority: StrictAuthority) -> None:
    authority.before = lambda _: None


@slow
async def test_restart_shortens_no_backoff_but_a_retry_does(site, authority) -> None:
    site.is_reachable = False
    assert "connection refused" in await site.fail()
    site.is_reachable = True
    async with site.running(SHOP, API) as orders:
        await eventually_async(lambda: site.record(API).certificate)
        assert [order.name for order in authority.orders] == [SHOP, API]
        orders.retry_now()
        await eventually_async(lambda: site.has_newest_certificate() and not orders.failures())


@slow
async def test_retry_during_an_attempt_that_fails_starts_another(site, authority) -> None:
    has_arrived, is_repaired = threading.Event(), threading.Event()

    def fail_slowly(_resource: str) -> None:
        accept_everything(authority)
        has_arrived.set()
        is_repaired.wait(TIMEOUT)
        raise ProblemError(503, "serverInternal", "down for maintenance")

    authority.before = fail_slowly
    async with site.running() as orders:
        await eventually_async(has_arrived.is_set)
        orders.retry_now()
        await trio.testing.wait_all_tasks_blocked()
        is_repaired.set()
        await eventually_async(site.has_newest_certificate)
    assert len(site.record().orders) == 1  # the outage has created no order


@slow
async def test_retry_waits_for_the_authoritys_limit_and_says_how_long(site, authority) -> None:
    for _ in range(5):  # other load balancers
        authority.limits.certificate_issued(SHOP, time.time())
    assert "too many certificates for this name" in await site.fail()
    async with site.running(SHOP, API) as orders:
        orders.retry_now()
        await eventually_async(lambda: site.record(API).certificate)
        (failure,) = orders.failures()
    assert failure.next_attempt - time.time() == pytest.approx(7 * DAY / 5, abs=HOUR)
    assert len(authority.limits.rejections) == 1


async def test_renewal_is_exempt_from_the_limit_and_follows_the_authoritys_schedule(site, authority) -> None:
    site.give_old_certificate()
    for _ in range(4):  # other load balancers
        authority.limits.certificate_issued(SHOP, time.time())
    began = time.time()
    async with site.running():
        await eventually_async(
            lambda: site.record().certificate.is_renewal_suggested and site.has_newest_certificate()
        )
    first, second = authority.orders
    assert first.has_certificate(second.replaces)
    issued = site.record().certificate
    assert issued.ordered_at == after(0, began)
    assert issued.check_at == after(RENEWAL_INFO_INTERVAL, began)
    assert issued.renew_at == pytest.approx(issued.not_before + issued.lifetime * 2 / 3, abs=DAY + 1)


@pytest.mark.parametrize("cause", ["replaced already", "unknown", "no renewal information"])
@slow
async def test_renewal_succeeds_if_the_certificate_cannot_be_named(site, authority, cause) -> None:
    site.give_old_certificate()
    if cause == "replaced already":
        backup = site.record()
        await site.obtain()
        site.storage.save(SHOP, backup)
    elif cause == "unknown":
        authority.orders.clear()
    else:
        authority.has_renewal_info = False
    await site.obtain()
    assert authority.orders[-1].replaces is None


@pytest.mark.usefixtures("_far_from_utc")
@pytest.mark.parametrize(("status", "as_date"), [(503, False), (429, True)])
async def test_renewal_waits_for_retry_after_and_is_not_sent_without_the_certificate(
    site, authority, status, as_date
) -> None:
    site.give_old_certificate()
    began = time.time()
    header = formatdate(began + DAY, usegmt=True) if as_date else DAY
    reject(authority, "new-order", ProblemError(status, "serverInternal", "busy", retry_after=header))
    async with site.running() as orders:
        await eventually_async(lambda: site.record().failure)
        (failure,) = orders.failures()
    assert (failure.reason, failure.next_attempt) == ("busy", after(DAY, began))
    assert site.record().demanded_retry_at == failure.next_attempt
    assert authority.requests.count("new-order") == 1


@slow
async def test_revoked_certificate_is_replaced_at_once(site, authority) -> None:
    authority.revokes = 1
    async with site.running():
        await eventually_async(lambda: len(authority.issued) == 2 and site.has_newest_certificate())


@pytest.mark.parametrize("status", ["deactivated", "revoked"])
@slow
async def test_account_that_has_ended_is_replaced_once_for_all_names(site, authority, status) -> None:
    for host in (SHOP, API):
        site.give_old_certificate(host)
    authority.end_accounts(status)
    await site.obtain(SHOP, API)
    assert [account.status for account in authority.accounts.values()] == [status, "valid"]


async def test_accounts_are_replaced_only_within_the_authoritys_limit(site, authority) -> None:
    storage, now = site.storage, time.time()
    first = storage.account_key()
    assert storage.replace_account(first, now)
    second = storage.account_key()
    assert storage.replace_account(first, now)  # another name's attempt has used the same key
    assert storage.account_key() == second != first
    for minute in range(6 * 60):
        if storage.replace_account(storage.account_key(), now + minute * 60):
            authority.limits.new_account("address", now + minute * 60)
    assert storage.replace_account(storage.account_key(), now - 365 * DAY)  # the clock was set back
    assert not authority.limits.rejections


@slow
async def test_order_that_another_client_has_finalized_is_replaced(site, authority) -> None:
    reject(authority, "finalize", ProblemError(500, "serverInternal", "try again"))
    await site.fail()
    authority.complete(authority.orders[0], ec.generate_private_key(ec.SECP256R1()).public_key())
    accept_everything(authority)
    async with site.running() as orders:
        orders.retry_now()
        await eventually_async(lambda: "cannot use the authority's certificate" in str(orders.failures()))
    await site.obtain()
    assert len(authority.orders) == 2


@slow
async def test_order_whose_chain_is_too_long_is_replaced(site, authority) -> None:
    def lengthen_chain(_resource: str) -> None:
        for order in authority.issued:
            if len(order.chain) < 64 * 1024:
                order.chain *= 100

    authority.before = lengthen_chain
    assert "longer than 65536 bytes" in await site.fail()
    accept_everything(authority)
    await site.obtain()
    assert len(authority.orders) == 2


@pytest.mark.parametrize(
    ("step", "resource"),
    [pytest.param("validation", "challenge", marks=pytest.mark.soak), ("finalization", "finalize")],
)
@slow
async def test_order_that_hangs_is_replaced_when_it_is_overdue(site, authority, step, resource) -> None:
    authority.hangs = step
    async with site.running():
        await eventually_async(lambda: resource in authority.requests)
    site.age_order(scheduler.ORDER_TIMEOUT)
    await site.obtain()
    assert len(authority.orders) == 2


@pytest.mark.parametrize(
    ("resource", "is_repaired", "orders"),
    [("certificate", True, 1), ("challenge", True, 1), ("certificate", False, 2), ("finalize", False, 2)],
)
@slow
async def test_overdue_order_is_replaced_only_if_it_fails_again(
    site, authority, resource, is_repaired, orders
) -> None:
    def fail_first_order(requested: str) -> None:
        if requested == resource and len(authority.orders) == 1:
            raise ProblemError(500, "serverInternal", "broken")

    authority.before = fail_first_order
    assert await site.fail() == "broken"
    if is_repaired:
        accept_everything(authority)
    site.age_order(3 * DAY)
    await site.obtain()
    assert len(authority.orders) == orders


@pytest.mark.parametrize("cause", ["connection refused", "busy"])
@slow
async def test_overdue_order_causes_no_second_validation_and_obeys_retry_after(
    site, authority, cause
) -> None:
    reject(authority, "challenge", ProblemError(500, "serverInternal", "broken"))
    await site.fail()
    site.age_order(DAY)
    site.storage.save(SHOP, replace(site.record(), retry_at=0.0, failure=None))
    site.is_reachable = False
    accept_everything(authority)
    if cause == "busy":
        reject(authority, "order", ProblemError(503, "serverInternal", "busy", retry_after=HOUR))
    assert cause in await site.fail()
    assert authority.requests.count("new-order") == 1


@pytest.mark.parametrize("part", ["account", "order", "certificate"])
@slow
async def test_damaged_key_is_replaced(site, authority, part) -> None:
    site.give_old_certificate()
    record = site.record()
    if part == "account":
        path = site.storage.directory / "account.json"
        path.write_text(path.read_text().replace("BEGIN", "BEGUN"))
    elif part == "order":
        record = replace(record, order=scheduler.Order("damaged", f"{authority.base}/order/1", time.time()))
    else:
        tomorrow = time.time() + DAY
        certificate = replace(record.certificate, key="damaged", renew_at=tomorrow, check_at=tomorrow)
        record = replace(record, certificate=certificate)
    site.storage.save(SHOP, record)
    async with site.running():
        await eventually_async(lambda: len(authority.issued) == 2 and site.has_newest_certificate())


@slow
async def test_missing_binding_names_the_settings(site, authority) -> None:
    authority.bindings = {}
    assert "set acme_eab_kid, and acme_eab_key_file or GOSSIP_LB_ACME_EAB_KEY" in await site.fail()


@slow
async def test_wrong_binding_names_the_settings_and_keeps_the_account_key(site, authority) -> None:
    authority.bindings = {"kid": b"another secret"}
    account_key = site.storage.account_key("kid")
    reason = await site.fail(eab_kid="kid", eab_key=KEY)
    assert reason.startswith("the authority rejects the account binding: check acme_eab_kid")
    assert site.storage.account_key() == account_key


@slow
async def test_binding_is_needed_only_for_a_new_account(site, authority, tmp_path) -> None:
    authority.bindings = {"kid": SECRET}
    key_file = tmp_path / "eab.key"
    binding = {"eab_kid": "kid", "eab_key_file": str(key_file)}
    assert (await site.fail(**binding)).startswith("cannot read acme_eab_key_file")
    key_file.write_bytes(base64.b64encode(SECRET) + b"\r\n")
    await site.obtain(**binding)
    key_file.unlink()
    await site.obtain(API, **binding)
    assert len(authority.accounts) == 1


@slow
async def test_first_orders_share_a_binding_that_works_once(site, authority) -> None:
    authority.bindings, both = {"kid": SECRET}, threading.Barrier(2)

    def keep_in_step(resource: str) -> None:
        if resource == "new-account" and not authority.accounts:
            both.wait(TIMEOUT)

    authority.before = keep_in_step
    await site.obtain(SHOP, API, eab_kid="kid", eab_key=KEY)


async def test_account_follows_the_binding_and_the_address(site, authority) -> None:
    authority.bindings = {"new": SECRET}
    old_key = JWK.load(site.storage.account_key("old").encode())
    authority.add_order(old_key.public_key(), SHOP)
    await site.update_account(eab_kid="new", eab_key=KEY)
    await site.update_account(eab_kid="new", eab_key=KEY, email=f"second@{SHOP}")
    _, new = authority.accounts.values()
    assert new.contact == [f"mailto:second@{SHOP}"]


@slow
async def test_new_binding_makes_a_new_account_and_a_typo_loses_none(site, authority, caplog) -> None:
    authority.bindings = {"old": SECRET, "new": SECRET}
    for key_id in ("old", "new", "typo"):
        await site.update_account(eab_kid=key_id, eab_key=KEY)
    (warning,) = (each for each in caplog.records if each.msg == "cannot update the ACME account")
    assert "check acme_eab_kid" in warning.reason
    await site.obtain(eab_kid="new", eab_key=KEY)
    _, new = authority.accounts.values()
    assert authority.orders[0].account is new


@slow
async def test_new_address_updates_the_account_and_a_rejected_address_stops_no_order(site, authority) -> None:
    await site.update_account()
    (account,) = authority.accounts.values()
    await site.update_account(email=f"second@{SHOP}")
    assert account.contact == [f"mailto:second@{SHOP}"]
    await site.obtain(email=f"third@{SHOP}")
    await site.obtain(API, email="forbidden@example.com")
    assert account.contact == [f"mailto:third@{SHOP}"]


@pytest.mark.parametrize("status", ["pending", "processing", "invalid"])
@slow
async def test_failed_challenge_of_a_pending_order_is_reported_and_repeated(site, authority, status) -> None:
    authority.failed_challenge, site.is_reachable = status, False
    assert f"port 80 is open): {SHOP}: connection refused" in await site.fail()
    site.is_reachable = True
    await site.obtain()
    assert authority.failed_validations == 1


@slow
async def test_retry_replaces_a_deleted_certificate(site, authority) -> None:
    store_certificate(site.storage, SHOP)
    async with site.running(SHOP, API) as orders:
        await eventually_async(lambda: authority.requests)  # so both records have been read
        site.storage.path_of(SHOP).unlink()
        orders.retry_now()
        await eventually_async(site.has_newest_certificate)


async def test_running_task_does_not_restore_a_deleted_key(site, authority) -> None:
    def delete_files(resource: str) -> None:
        if resource == "renewal-info" and len(authority.issued) == 1:
            shutil.rmtree(site.storage.directory)

    authority.before = delete_files
    async with site.running():
        await eventually_async(lambda: len(authority.issued) == 2 and site.has_newest_certificate())
