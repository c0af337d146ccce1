"""The default log names each request that a real HAProxy fails, and no other request."""

import socket
import subprocess
import sys

import pytest

from tests.integration.lb.haproxy.configured_site import ConfiguredSite
from tests.support.real_haproxy import HOST
from tests.support.waiting import TIMEOUT, eventually

pytestmark = pytest.mark.haproxy


@pytest.fixture
def site(tmp_path):
    with ConfiguredSite(tmp_path) as site:
        yield site


FILTER = (sys.executable, "-c", "from lb.haproxy.process.log_filter import main; main()")
SETTINGS = """
[lb]
routes = { "/empty" = "empty", "/hang" = "slow", "*" = "web" }
backend.slow.timeout_server = "50ms"
backend.web.lines = ["http-request deny if { path /login }"]
"""


def filtered(site, last_path):
    """Return the output of the image's filter, once HAProxy has logged `last_path`."""
    eventually(lambda: last_path in site.log.read_text(), what=site.log.read_text)
    output = subprocess.check_output(FILTER, input=site.log.read_text(), text=True, timeout=TIMEOUT)
    assert "lb:failed" not in output
    assert "handshake" not in output
    return [line.partition("msg=")[2] for line in output.splitlines() if "logger=haproxy" in line]


@pytest.mark.parametrize(
    ("wait", "no_server"), [("off", "the backend has no healthy server"), ("100ms", "within wait_for_server")]
)
def test_each_failure_leaves_one_line_with_its_cause(site, wait, no_server):
    ports = dict.fromkeys(("web", "slow"), site.application())
    site.start(SETTINGS, ports, WAIT_FOR_SERVER=wait, STICKY_COOKIE="SRV", **site.https("other.example"))
    with socket.create_connection((HOST, site.https_port), TIMEOUT) as client:
        client.sendall(b"this is not TLS\r\n\r\n")
    assert [site.get(path).status for path in ("/", "/own-error", "/login", "a b")] == [200, 503, 403, 400]
    failures = {
        "/close": (502, 'server=a reason="the server closed the connection'),
        "/garbage": (502, "response is invalid"),
        "/hang": (504, "within timeout_server"),
        "/empty": (503, no_server),
    }
    for path, (status, _) in failures.items():
        assert site.get(f"{path}?token=1").status == status
    for line, (path, (status, cause)) in zip(filtered(site, "/empty"), failures.items(), strict=True):
        assert line.startswith(f'"request failed" status={status} method=GET host=example.com path={path} ')
        assert cause in line


def test_an_outage_is_counted_and_hides_no_other_failure(site):
    site.start(SETTINGS, {"web": site.application()})
    for _ in range(100):
        site.get("/empty")
    site.get("/close")
    *outage, other, summary = filtered(site, "/close")
    assert len(outage) == 5
    assert "path=/close" in other
    assert summary.startswith('"more requests failed" left_out=95 backend=empty')


def test_filter_renews_its_budget_in_each_period(tmp_path):
    def fail_and_read_later_periods():
        process.stdin.write(b"lb:failed 0 SC 503 web <NOSRV> GET shop /\n" * 50)
        process.stdin.flush()
        return log.read_text().split("more requests failed")[1:]

    code = "from lb.haproxy.process import log_filter; log_filter.PERIOD = 0.1; log_filter.main()"
    log = tmp_path / "log"
    with (
        log.open("w") as output,
        subprocess.Popen([sys.executable, "-c", code], stdin=subprocess.PIPE, stdout=output) as process,
    ):
        eventually(lambda: len(fail_and_read_later_periods()) >= 2)
        assert '"request failed"' in fail_and_read_later_periods()[0]
