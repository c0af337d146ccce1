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
