"""Tests the example image's application from HAProxy's point of view."""

import runpy
import socket
import struct
from http.client import HTTPConnection
from threading import Thread

from tests.support.paths import ROOT

APPLICATION = ROOT / "images" / "web" / "app.py"
DATA_SEGMENTS_IN = struct.Struct("152xI")  # of `struct tcp_info` in <linux/tcp.h>


def test_response_is_sent_in_one_segment_so_that_a_kill_cannot_truncate_it() -> None:
    with runpy.run_path(str(APPLICATION))["Server"](0) as server:
        Thread(target=server.handle_request, daemon=True).start()
        client = HTTPConnection("127.0.0.1", server.server_port, timeout=10)
        client.request("GET", "/")
        assert b'"visits": 1' in client.getresponse().read()
        info = client.sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_INFO, DATA_SEGMENTS_IN.size)
        client.close()
    assert DATA_SEGMENTS_IN.unpack(info) == (1,)
