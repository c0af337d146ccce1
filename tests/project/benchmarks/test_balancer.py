"""The arithmetic and the instruments of the comparison with Traefik. `make bench-lb` runs the comparison."""

import json
import socket
import threading
from io import BytesIO
from pathlib import Path
from urllib.parse import parse_qs, urlencode, urlsplit
from wsgiref.simple_server import make_server

import pytest

from benchmarks.balancer.application.app import application
from benchmarks.balancer.docker_filter import add_label_filter
from benchmarks.balancer.failures import count_failures, longest_gap
from benchmarks.balancer.load import Exchange, Request, open_loop
from benchmarks.balancer.report import LATENESS, MAX_LATENESS, OURS, Figure, Report, Sample, tables
from benchmarks.comparison.figures import COUNT, WHOLE_MILLISECONDS
from benchmarks.comparison.results import Origin
from tests.support.waiting import eventually

pytestmark = pytest.mark.system

TIME = Figure("time", WHOLE_MILLISECONDS)


def test_row_shows_medians_ranges_and_our_ratio_whoever_went_first() -> None:
    samples = [Sample(TIME, "Traefik", 0.2), *(Sample(TIME, OURS, value) for value in (0.1, 0.9, 0.05))]
    (table,) = tables(samples)
    assert table.splitlines()[::2] == [
        "| | ours | Traefik | ratio | samples |",
        "| time, ms | 100 (50 to 900) | 200 | 0.50 | 3, 1 |",
    ]


def test_row_has_no_ratio_if_the_peer_has_zero_or_no_sample() -> None:
    failed = Figure("failed", COUNT)
    (table,) = tables([Sample(failed, OURS, 2), Sample(failed, "Traefik", 0), Sample(TIME, OURS, 0.1)])
    assert table.splitlines()[2:] == ["| failed | 2 | 0 |  | 1 |", "| time, ms | 100 |  |  | 1 |"]


def test_each_peer_gets_its_own_table() -> None:
    first, second = tables([Sample(TIME, OURS, 0.1), Sample(TIME, "fast", 0.05), Sample(TIME, "slow", 0.4)])
    assert first.endswith("| 100 | 50 | 2.00 | 1 |")
    assert second.endswith("| 100 | 400 | 0.25 | 1 |")


def test_report_saves_every_sample_and_warns_only_about_late_load(tmp_path: Path) -> None:
    report = Report(Origin("2026-01-05", "abc1234", "2 cores"), file := tmp_path / "samples.json")
    report.add(1, Sample(LATENESS, OURS, MAX_LATENESS, "start"))
    assert "Warning" not in str(report)
    report.add(2, Sample(LATENESS, "Traefik", 0.3, "failures"))
    assert "300 ms late in run 2 of failures (Traefik)" in str(report)
    assert [each["value"] for each in json.loads(file.read_text())["samples"]] == [MAX_LATENESS, 0.3]


@pytest.mark.parametrize(("times", "gap"), [([0, 11, 16, 12, 19, 40], 4), ([11, 12], 8), ([], 10)])
def test_longest_gap_is_limited_to_the_window(times: list[float], gap: float) -> None:
    assert longest_gap(times, 10, 20) == gap


def test_failures_are_counted_by_request_and_reason() -> None:
    exchanges = [Exchange(Request("POST"), 0, 0, failure=reason) for reason in ("", "timed out", "timed out")]
    sample = count_failures("pause", OURS, exchanges)
    assert (sample.value, sample.note) == (2, "of 3; 2 POST / timed out")


@pytest.mark.parametrize("labels", [["a"], {"a": True}])
@pytest.mark.parametrize("path", ["/v1.41/events", "/containers/json"])
def test_docker_filter_adds_its_label_to_the_clients_filters(path: str, labels: object) -> None:
    query = urlencode({"since": "5", "filters": json.dumps({"label": labels})})
    assert parse_qs(urlsplit(add_label_filter(f"{path}?{query}", "run=1")).query) == {
        "since": ["5"],
        "filters": ['{"label": ["a", "run=1"]}'],
    }


def test_load_records_who_responded_and_why_a_request_failed() -> None:
    with make_server("127.0.0.1", 0, _read_declared_body) as server:
        threading.Thread(target=server.handle_request, daemon=True).start()
        with open_loop(("127.0.0.1", server.server_port), 50, [Request("POST")]) as load:
            eventually(lambda: load.exchanges and load.exchanges[0].server, what="a response")
            server.server_close()
            eventually(lambda: any("refused" in each.failure for each in load.exchanges), what="a refusal")
    assert (load.exchanges[0].server, load.exchanges[0].failure) == (socket.gethostname(), "")


def _read_declared_body(environ, start_response):
    """Limit the input to the request's body. Gunicorn does this itself, but wsgiref does not."""
    body = environ["wsgi.input"].read(int(environ["CONTENT_LENGTH"]))
    return application(environ | {"wsgi.input": BytesIO(body)}, start_response)
