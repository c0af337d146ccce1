"""Parsing of ``show servers state``, and comparison with the configured servers."""

import pytest

from lb.haproxy.api.command_socket import HAProxyError
from lb.haproxy.api.show_servers import AdminState, parse_table
from lb.haproxy.api.worker_mismatch import describe_difference, lacks_servers
from lb.haproxy.config.parsed_config import ParsedConfig, parse_config
from lb.haproxy.config.parser import WAIT_NAME
from lb.policy.view import ServerName
from tests.unit.lb.haproxy.api.server_rows import row, worker

COLUMNS = (
    "# be_id be_name srv_id srv_name srv_addr srv_op_state srv_admin_state srv_uweight srv_iweight "
    "srv_time_since_last_change srv_check_status srv_check_result srv_check_health srv_check_state "
    "srv_agent_state bk_f_forced_id srv_f_forced_id srv_fqdn srv_port srvrecord srv_use_ssl srv_check_port "
    "srv_check_addr srv_agent_addr srv_agent_port"
)


def table(*rows: str) -> str:
    return "\n".join(("1", COLUMNS, *rows)) + "\n\n"


def config(*servers: str) -> ParsedConfig:
    return parse_config(("backend web\n" + "".join(f"  server {line}\n" for line in servers)).encode())


def test_table_has_the_address_and_admin_state_of_each_server() -> None:
    found = worker(row("a", "10.0.0.1", 80), row("b", "::1", 81, admin=8), row("c", "-", 0, 1))
    assert [(each.host, each.port) for each in found.addresses.values()] == [
        ("10.0.0.1", 80),
        ("::1", 81),
        (None, 0),
    ]
    assert list(found.states.values()) == [AdminState.READY, AdminState.DRAIN, AdminState.MAINT]
    assert found.serving("web") == {ServerName("web", "a")}


@pytest.mark.parametrize("text", ["", "Permission denied\n", "2\n# x\n", f"1\n{COLUMNS[2:]}\n"])
def test_response_that_is_not_a_table_is_an_error(text: str) -> None:
    with pytest.raises(HAProxyError, match="is not a table"):
        parse_table(text)


@pytest.mark.parametrize("line", ["3 web 7", row("a", "10.0.0.1", 80).replace(" 80 ", " x ")])
def test_malformed_row_is_an_error(line: str) -> None:
    with pytest.raises(HAProxyError, match="has an invalid line"):
        parse_table(table(line))


def test_difference_lists_missing_extra_and_moved_servers() -> None:
    found = worker(
        row("x", "10.0.0.1", 80),
        row("moved", "10.0.0.2", 80),
        row("n", "10.0.0.7", 9),
        row("gone", "::1", 80, 8),
    )
    assert (
        describe_difference(config("y 10.0.0.1:80", "moved 10.0.0.2:81", "n n.test:9"), found)
        == "missing: web/y; not in the file: web/x; at another address: web/moved"
    )
    assert describe_difference(config("x 10.0.0.1:80", "moved 10.0.0.2:80", "n n.test:9"), found) == ""


def test_difference_message_is_limited_in_length() -> None:
    many = config(*(f"s{number} 10.0.0.1:80" for number in range(100)))
    assert describe_difference(many, worker()) == "missing: web/s0, web/s1, web/s10, web/s11, web/s12"


def test_moved_server_is_lacking_only_if_no_other_server_is_in_rotation() -> None:
    wanted, moved = config("a 10.0.0.1:80", "b 10.0.0.2:80"), row("b", "10.0.0.9", 80)
    assert not lacks_servers(wanted, worker(row("a", "10.0.0.1", 80), moved))
    assert lacks_servers(wanted, worker(row("a", "10.0.0.1", 80, admin=8), moved))
    assert lacks_servers(wanted, worker(row("a", "10.0.0.1", 80)))


def test_backup_server_for_waiting_requests_is_left_out() -> None:
    found = parse_table(table(row("a", "10.0.0.1", 80), row(WAIT_NAME, "-", 0)))
    assert [address.name.server for address in found] == ["a"]
