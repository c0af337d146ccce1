"""What the client does when the authority rejects a new account."""

import time

import pytest
from josepy import JWK

from lb.certificates.automatic.client import POLL_INTERVAL
from tests.integration.lb.certificates.ordering_site import SHOP, Site
from tests.integration.lb.daemon.daemon_harness import records
from tests.support.strict_authority import ProblemError, strict_authority

pytestmark = pytest.mark.trio

WARNING = "cannot update the ACME account"


@pytest.fixture
def site(tmp_path, monkeypatch):
    monkeypatch.setenv("no_proxy", "*")
    with strict_authority(tmp_path) as authority:
        yield Site(authority, tmp_path)


def reject_registration(site, problem, meanwhile=lambda: None) -> list[float]:
    """Reject the request after the first lookup. The returned list gets the time of each account request."""
    times = []

    def before(resource):
        if resource != "new-account":
            return
        times.append(time.monotonic())
        if len(times) == 2:
            meanwhile()
            raise problem

    site.authority.before = before
    return times


async def test_client_waits_for_the_account_that_another_order_is_creating(site, caplog):
    key = JWK.load(site.storage.account_key().encode()).public_key()
    problem = ProblemError(403, "unauthorized", "the binding is used up")
    times = reject_registration(site, problem, lambda: site.authority.add_order(key, SHOP))
    await site.update_account()
    assert not records(caplog, WARNING)
    _, rejected_at, found_at = times
    assert found_at - rejected_at >= POLL_INTERVAL
    [account] = site.authority.accounts.values()
    assert account.contact == [f"mailto:{site.settings.email}"]


async def test_rate_limit_prevents_a_second_lookup(site, caplog):
    times = reject_registration(site, ProblemError(429, "rateLimited", "too many accounts"))
    await site.update_account()
    assert len(times) == 2
    assert [record.reason for record in records(caplog, WARNING)] == ["too many accounts"]


async def test_rejection_has_no_advice_about_a_binding_that_is_not_needed(site, caplog):
    reject_registration(site, ProblemError(400, "malformed", "registration is closed"))
    await site.update_account()
    assert [record.reason for record in records(caplog, WARNING)] == ["registration is closed"]
