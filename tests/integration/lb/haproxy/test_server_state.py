"""Parsing of ``show servers state``, and comparison with the configured servers."""

import pytest

from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.api.servers_state import (
    ServerRow,
    describe_difference,
    parse_servers,
)
from lb.haproxy.config.parser import ServerAddress, ServerName
from lb.policy.health import Health
from tests.integration.lb.haproxy.addresses import server_address

COLUMNS = (
    "# be_id be_name srv_id srv_name srv_addr srv_op_state srv_admin_state srv_uweight srv_iweight "
    "srv_time_since_last_change srv_check_status srv_check_result srv_check_health srv_check_state "
    "srv_agent_state bk_f_forced_id srv_f_forced_id srv_fqdn srv_port srvrecord srv_use_ssl srv_check_port "
    "srv_check_addr srv_agent_addr srv_agent_port"
)


def row(name: str, host: str, port: int, admin: int = 0) -> str:
    return f"3 web 7 {name} {host} 2 {admin} 100 100 5 6 3 4 6 0 0 1 - {port} - 0 0 - - 0"


def table(*rows: str) -> str:
    return "\n".join(("1", COLUMNS, *rows)) + "\n\n"


def test_rows_contain_the_address_and_admin_state() -> None:
    rows = parse_servers(table(row("a", "10.0.0.1", 80), row("b", "::1", 81, admin=8), row("c", "-", 0, 1)))
    assert [r.address for r in rows] == [
        server_address("a", "10.0.0.1", 80),
        server_address("b", "::1", 81),
        server_address("c", None, 0),
    ]
    assert [r.is_drained for r in rows] == [False, True, False]
    assert [r.is_in_maintenance for r in rows] == [False, False, True]


@pytest.mark.parametrize("text", ["", "Permission denied\n", "2\n# x\n", f"1\n{COLUMNS[2:]}\n"])
def test_response_that_is_not_a_table_is_an_error(text: str) -> None:
    with pytest.raises(HAProxyError, match="is not a table"):
        parse_servers(text)


@pytest.mark.parametrize("line", ["3 web 7", row("a", "10.0.0.1", 80).replace(" 80 ", " x ")])
def test_malformed_row_is_an_error(line: str) -> None:
    with pytest.raises(HAProxyError, match="has an invalid line"):
        parse_servers(table(line))


def test_empty_table_has_no_rows() -> None:
    assert parse_servers(table()) == ()


def test_difference_lists_missing_extra_and_moved_servers() -> None:
    rows = parse_servers(
        table(row("x", "10.0.0.1", 80), row("moved", "10.0.0.2", 80), row("n", "10.0.0.7", 9))
    )
    expected = [
        server_address("y", "10.0.0.1", 80),
        server_address("moved", "10.0.0.2", 81),
        server_address("n", None, 9),
    ]
    assert (
        describe_difference(expected, rows)
        == "missing: web/y; not in the file: web/x; at another address: web/moved"
    )
    assert describe_difference([row.address for row in rows], rows) == ""


def test_difference_message_is_limited_in_length() -> None:
    expected = [server_address(f"s{number}", "10.0.0.1", number) for number in range(100)]
    assert describe_difference(expected, []) == "missing: web/s0, web/s1, web/s10, web/s11, web/s12"


@pytest.mark.parametrize(
    ("operation", "result", "bits", "health"),
    [
        (0, 2, 6, Health.DOWN),
        (0, 0, 0, Health.DOWN),
        (2, 3, 6, Health.UP),
        (2, 3, 7, Health.UP),
        (1, 3, 6, Health.UP),
        (2, 0, 6, Health.UNKNOWN),
        (2, 0, 0, Health.UNCHECKED),
    ],
    ids=["failed", "tracked", "passed", "being checked", "warming up", "not checked yet", "no check"],
)
def test_health_follows_the_check_results(operation, result, bits, health):
    server_address = ServerAddress(ServerName("web", "a"), "10.0.0.1", 80)
    assert ServerRow(server_address, operation, 0, "", result, bits).health is health
