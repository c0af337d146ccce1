"""A check can pass on its first connection or on a later one."""

import select
import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, suppress

import pytest

from gossip.deploy.host import CheckScope, ProbeResult
from gossip.deploy_host import service_probe
from tests.support.isolation import free_block
from tests.support.waiting import TIMEOUT, Retry


@pytest.fixture
def listener(monkeypatch):
    monkeypatch.setattr(service_probe, "RESPONSE_TIMEOUT", 0.05)
    monkeypatch.setattr(service_probe, "HEDGE_INTERVAL", 0.1)
    with socket.create_server((f"{free_block()}.1", 0)) as made:
        made.settimeout(TIMEOUT)
        yield made


@pytest.mark.parametrize("answered", [0, 2], ids=["slow page", "loading application"])
def test_any_connection_can_pass_the_check_and_all_are_closed(listener, answered):
    with ThreadPoolExecutor() as pool, ExitStack() as stack:
        result = pool.submit(service_probe.probe, listener.getsockname(), "/", {}, TIMEOUT)
        connections = [stack.enter_context(listener.accept()[0]) for _ in range(3)]
        assert all(each.recv(4096).startswith(b"GET / ") for each in connections)
        connections[answered].sendall(b"HTTP/1.1 200 OK\r\n\r\n")
        assert result.result()._replace(page=None) == ProbeResult()
        assert [each.recv(1) for each in connections] == [b""] * 3


def respond(connection, status):
    """Read the request, and respond with `status` unless it is None."""
    with connection:
        connection.recv(4096)
        if status:
            connection.sendall(b"HTTP/1.1 %d X\r\n\r\n" % status)


@pytest.mark.parametrize("status", [503, 429, None])
def test_slow_page_passes_although_it_rejects_concurrent_requests(listener, status):
    with ThreadPoolExecutor() as pool:
        result = pool.submit(service_probe.probe, listener.getsockname(), "/", {}, TIMEOUT)
        with listener.accept()[0] as first:
            for _ in range(2):
                respond(listener.accept()[0], status)
            respond(first, 200)
        assert result.result()._replace(page=None) == ProbeResult()


@pytest.mark.parametrize("status", [503, 400], ids=["still loading", "wrong Host"])
def test_unanswered_connection_does_not_delay_the_request_after_a_failure(listener, monkeypatch, status):
    with ThreadPoolExecutor() as pool:
        result = pool.submit(service_probe.probe, listener.getsockname(), "/", {}, TIMEOUT)
        with listener.accept()[0], listener.accept()[0] as second:
            monkeypatch.setattr(service_probe, "HEDGE_INTERVAL", 2 * TIMEOUT)
            respond(second, status)
            listener.settimeout(0.05)
            while not result.done():  # the probe has a deadline
                with suppress(OSError), listener.accept()[0] as later:
                    is_rejected = status == 400 and b"localhost" not in later.recv(4096, socket.MSG_PEEK)
                    respond(later, 400 if is_rejected else 200)
        assert not result.result().problem


@pytest.mark.parametrize("seconds", [0, 1e6])
def test_hung_application_times_out_even_if_the_command_has_much_time(listener, monkeypatch, seconds):
    monkeypatch.setattr(service_probe, "MAX_RESPONSE_TIME", 0.3)
    assert service_probe.probe(listener.getsockname(), "/", {}, seconds).has_timed_out


def test_failure_of_a_later_connection_is_reported_if_the_first_gets_no_response(listener):
    host = listener.getsockname()[0]
    for attempt in Retry():  # on a busy machine, the response can be too late
        with attempt, socket.create_server((host, 0)) as server, ThreadPoolExecutor() as pool:
            server.settimeout(1)
            result = pool.submit(service_probe.probe, server.getsockname(), "/", {}, 0.3)
            with suppress(OSError), server.accept()[0]:
                respond(server.accept()[0], 503)
                result.result()
            assert result.result().problem.endswith("returns 503")


def test_page_that_never_ends_does_not_use_up_the_commands_time(listener):
    with ThreadPoolExecutor() as pool:
        result = pool.submit(
            service_probe.probe, listener.getsockname(), "/", {}, 300, scope=CheckScope.ASSETS
        )
        with listener.accept()[0] as connection:
            connection.sendall(b"HTTP/1.1 200 OK\r\nContent-Type: text/html\r\n\r\n<p>")
            assert not result.result(TIMEOUT).problem


def test_first_connection_is_closed_before_a_redirect_is_followed(listener, monkeypatch):
    """A server with one worker may wait for the close."""
    monkeypatch.setattr(service_probe, "HEDGE_INTERVAL", 2 * TIMEOUT)
    with ThreadPoolExecutor() as pool:
        result = pool.submit(service_probe.probe, listener.getsockname(), "/", {}, TIMEOUT)
        with listener.accept()[0] as first:
            first.recv(4096)
            first.sendall(b"HTTP/1.1 302 X\r\nLocation: /a\r\n\r\n")
            with listener.accept()[0] as second:
                is_closed = bool(select.select([first], [], [], TIMEOUT)[0])
                respond(second, 200)
        assert (is_closed, result.result().problem) == (True, "")
