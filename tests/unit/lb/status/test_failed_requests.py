"""Which of HAProxy's termination states count as a failed request."""

import pytest

from lb.haproxy.process.failed_requests import FailedRequests


@pytest.mark.parametrize(
    ("ending", "lines"),
    [("SD 101", 0), ("-- 500", 0), ("CC 503", 0), ("cH 504", 0), ("PR 429", 0), ("SD 200", 1), ("RC 503", 1)],
)
def test_only_failures_that_haproxy_reports_to_a_client_are_logged(caplog, ending, lines):
    assert FailedRequests().handle(f"lb:failed 0 {ending} web a GET shop.example /")
    assert caplog.messages == ["request failed"] * lines


@pytest.mark.parametrize(("method", "may_be_the_client"), [("GET", False), ("POST", True), ("PUT", True)])
def test_timeout_of_an_upload_is_not_blamed_on_the_server_alone(caplog, method, may_be_the_client):
    FailedRequests().handle(f"lb:failed 0 sH 504 web a {method} shop.example /")
    assert ("client has stalled its upload" in caplog.records[0].reason) == may_be_the_client
