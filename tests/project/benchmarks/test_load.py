"""The load generator of the comparison with Serf."""

import threading
from wsgiref.simple_server import demo_app, make_server

from benchmarks.comparison.load import open_loop
from tests.support.waiting import eventually


def test_load_records_a_response_and_why_a_request_failed() -> None:
    with make_server("127.0.0.1", 0, demo_app) as server:
        threading.Thread(target=server.handle_request, daemon=True).start()
        with open_loop(("127.0.0.1", server.server_port), 50) as load:
            eventually(lambda: load.exchanges and load.exchanges[0].ended, what="a response")
            server.server_close()
            eventually(lambda: any("refused" in each.failure for each in load.exchanges), what="a refusal")
    assert load.exchanges[0].failure == ""
