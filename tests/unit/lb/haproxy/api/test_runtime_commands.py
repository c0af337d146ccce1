"""The Runtime API commands for a change of servers."""

import pytest

from gossip.errors import LocalProtocolError
from lb.haproxy.api.runtime_commands import NewServer, ServerChange, commands, update_instead_of_add
from lb.haproxy.api.show_servers import AdminState
from lb.haproxy.config.parser import ServerAddress
from lb.policy.view import ServerName

A, B, C, D, E = (ServerAddress(ServerName("web", name), "10.0.0.1", 80) for name in "abcde")
READY, CHECK = "set server web/a state ready", "enable health web/a"


@pytest.mark.parametrize(
    ("new", "serving", "expected"),
    [
        (NewServer(A, ()), {"web"}, [READY]),
        (NewServer(A, ("check",)), {"web"}, [CHECK, READY, "set server web/a health down"]),
        (NewServer(A, ("check",)), {"api"}, [CHECK, READY]),
        (NewServer(A, ("check",), AdminState.DRAIN), {"web"}, [CHECK, "set server web/a state drain"]),
        (NewServer(A, ("agent-check",)), {"web"}, ["enable agent web/a", "set server web/a agent up", READY]),
    ],
)
def test_a_new_server_waits_for_its_check_only_while_another_one_serves(new, serving, expected):
    (line,) = commands(ServerChange(added=(new,)), serving)
    addition, *following = line.split(";")
    assert "pool-max-conn -1" in addition
    assert following == expected


def test_dynamic_cookies_are_enabled_once_in_each_backend():
    change = ServerChange(added=(NewServer(A, ()),), dynamic_cookie_backends=frozenset({"web", "api"}))
    _, *following = ";".join(commands(change, ())).split(";")
    assert following == ["enable dynamic-cookie backend web", READY, "enable dynamic-cookie backend api"]


def test_a_server_that_the_worker_still_has_is_updated_and_other_changes_stay():
    returning, new = NewServer(A, ("maxconn", "9", "weight", "5")), NewServer(B, ())
    change = ServerChange((returning, new), (C.name,), (D,), ((E.name, 7),))
    assert sorted(change.servers) == [A.name, B.name, C.name, D.name, E.name]
    expected = ServerChange((new,), (C.name,), (D, A), ((E.name, 7), (A.name, 5)))
    assert update_instead_of_add([returning], change) == expected


def test_returning_server_without_a_weight_loses_its_former_weight():
    returning = NewServer(A, ("check",))
    assert update_instead_of_add([returning], ServerChange((returning,))).weighted == ((A.name, 1),)


@pytest.mark.parametrize(
    "change",
    [
        ServerChange(added=(NewServer(A, ("check;help",)),)),
        ServerChange(weighted=((ServerName("web;help", "a"), 1),)),
        ServerChange(weighted=((ServerName("web", "a;help"), 1),)),
    ],
)
def test_text_that_would_start_a_second_command_is_rejected(change):
    with pytest.raises(LocalProtocolError, match="not safe"):
        list(commands(change, ()))
