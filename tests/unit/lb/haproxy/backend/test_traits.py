"""What the running haproxy.cfg says about a backend."""

import pytest

from lb.haproxy.backend.traits import read_rules, read_traits
from lb.haproxy.config.parsed_config import parse_config
from lb.policy.traffic.inputs import Eject


def web(*lines):
    return parse_config("\n    ".join(("backend web", *lines)).encode())


@pytest.mark.parametrize(
    ("lines", "may_select_primary"),
    [
        (["option httpchk GET /primary"], True),
        (["option tcp-check"], True),
        (["option external-check"], True),
        (["option mysql-check"], False),
        (["mode http", "option httpchk GET /"], False),
    ],
)
def test_only_a_tcp_service_with_its_own_check_may_select_a_primary(lines, may_select_primary):
    assert read_traits(web(*lines), "web").may_select_primary is may_select_primary


def test_maintenance_aborts_requests_only_with_shutdown_sessions():
    assert read_traits(web("default-server on-marked-down shutdown-sessions"), "web").may_abort_requests
    assert not read_traits(web(), "web").may_abort_requests


def test_backend_that_is_not_configured_yet_keeps_its_eject_setting():
    assert read_rules(web(), {"api": Eject.FAILING})["api"].eject is Eject.FAILING


def test_streams_may_be_closed_with_a_template_that_has_no_tunnel_timeout():
    config = web("mode http", "option srvtcpka", "srvtcpka-idle 1s", "srvtcpka-intvl 1s", "srvtcpka-cnt 19")
    assert read_rules(config, {"web": Eject.NEVER})["web"].may_close_streams
