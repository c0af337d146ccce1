"""Deciding from two files whether the Runtime API can apply a change, or a reload is needed."""

import pytest

from lb.haproxy.api.runtime_commands import NewServer, ServerChange, commands
from lb.haproxy.backend.waiting.script import NO_SERVER_RULE
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.config.parser import ServerAddress, configured_servers
from lb.haproxy.sync import runtime_or_reload
from lb.haproxy.sync.runtime_or_reload import explain_reloads
from lb.policy.view import ServerName
from tests.unit.lb.render.sample_configs import ORDINARY, rendered

A, B = ServerName("web", "a"), ServerName("web", "b")
BASE = """
global
    setenv LB_DIGEST {digest}
defaults
    mode http
    default-server inter 1s resolvers docker init-addr none
backend web
    default-server fall 5
"""


def file(*servers: str, digest: str = "0" * 64, more: str = "") -> bytes:
    return (BASE.format(digest=digest) + more + "".join(f"    server {line}\n" for line in servers)).encode()


def find_change(running: bytes, wanted: bytes, **more) -> ServerChange | None:
    return runtime_or_reload.find_change(parse_config(running), parse_config(wanted), **more)


def with_servers_of(wanted: bytes, running: bytes, *version) -> bytes:
    return runtime_or_reload.with_servers_of(parse_config(wanted), parse_config(running), *version).content


def test_change_starts_from_the_servers_that_the_worker_has():
    both = file("a 10.0.0.1:80", "b 10.0.0.2:80")
    change = find_change(both, both, present={A: ServerAddress(A, "10.0.0.9", 80)})
    assert [new.address.name for new in change.added] == [B]
    assert change.moved == (ServerAddress(A, "10.0.0.1", 80),)


def test_kept_server_is_not_added_again_unless_the_worker_has_lost_it():
    old, new, present = file(), file("b 10.0.0.2:80"), {B: ServerAddress(B, "10.0.0.2", 80)}
    kept = parse_config(new).servers
    assert find_change(old, new, present=present, kept=kept) == ServerChange()
    assert find_change(old, new, present={}, kept=kept).added


def test_address_that_haproxy_resolved_is_not_a_change():
    named = file("a db.internal:80")
    assert find_change(named, named, present={A: ServerAddress(A, "10.0.0.9", 80)}) == ServerChange()


def test_server_that_an_untrusted_worker_already_has_is_not_added_again():
    old, new, present = file(), file("b 10.0.0.2:80"), {B: ServerAddress(B, "10.0.0.2", 80)}
    assert find_change(old, new, present=present, is_certain=False) == ServerChange()
    assert find_change(old, new, present=present).added


def test_server_without_a_weight_gets_the_default_of_its_backend():
    more = "    default-server weight 9\n"
    change = find_change(file("a 10.0.0.1:80 weight 5", more=more), file("a 10.0.0.1:80", more=more))
    assert change == ServerChange(weighted=((A, 9),))


def test_backend_that_the_worker_may_lack_needs_a_reload_and_gets_no_advice():
    more = ".if defined(X)\nbackend maybe\n.endif\n"
    new = file("b 10.0.0.2:80 redir http://x", more=more)
    assert find_change(file(more=more), file("b 10.0.0.2:80", more=more)) is None
    assert not list(explain_reloads(new, (3, 0)))


def test_new_server_gets_the_options_that_it_would_have_in_the_file():
    change = find_change(
        file("a 10.0.0.1:80 check"),
        file("a 10.0.0.1:80 check", "b 10.0.0.2:80 check tcp-ut 2s", digest="1" * 64),
    )
    options = ("inter", "1s", "fall", "5", "check")
    assert change == ServerChange(added=(NewServer(ServerAddress(B, "10.0.0.2", 80), options),))


def test_moves_weights_and_removals_need_no_reload():
    change = find_change(
        file("a 10.0.0.1:80 weight 5 check", "b 10.0.0.2:80"), file("a 10.0.0.1:81 weight 7 check")
    )
    assert change == ServerChange(removed=(B,), moved=(ServerAddress(A, "10.0.0.1", 81),), weighted=((A, 7),))


@pytest.mark.parametrize(
    "wanted",
    [
        file("a 10.0.0.1:80", more="    balance source\n"),
        file("a 10.0.0.1:80 check"),
        file("a 10.0.0.1:80", "b db.internal:80"),
        file("a 10.0.0.1:80", "b 10.0.0.2:80 sni 'str(x;y)'"),
        file("a 10.0.0.1:80", "b;c 10.0.0.2:80"),
        file("a 10.0.0.1:80", "b 10.0.0.2:80 redir http://x"),
        file("a 10.0.0.1:80", more="    .if defined(X)\n    server b 10.0.0.2:80\n    .endif\n"),
    ],
    ids=["balance", "option", "host name", "quotes", "name", "refused option", "condition"],
)
def test_any_other_change_needs_a_reload(wanted: bytes):
    assert find_change(file("a 10.0.0.1:80"), wanted) is None


@pytest.mark.parametrize(
    ("line", "is_possible"),
    [
        ("balance source", False),
        ("balance static-rr\n    hash-type consistent", False),
        ("balance uri\n    hash-type map-based", False),
        ("balance uri\n    hash-type consistent", True),
        ("balance random(2)", True),
    ],
)
def test_static_balance_algorithm_needs_a_reload(line: str, is_possible: bool):
    more = f"    {line}\n"
    old = file("a 10.0.0.1:80 weight 5", more=more)
    assert bool(list(explain_reloads(old, (3, 0)))) is not is_possible
    for new in (["a 10.0.0.1:80 weight 5", "b 10.0.0.2:80"], ["a 10.0.0.1:80 weight 7"]):
        assert (find_change(old, file(*new, more=more)) is not None) is is_possible


def test_cookies_need_a_reload_before_3_0_unless_they_are_dynamic():
    old, new = (
        file(more="    cookie SRV insert\n"),
        file("b 10.0.0.2:80 cookie b", more="    cookie SRV insert\n"),
    )
    assert find_change(old, new, version=(2, 8)) is None
    assert find_change(old, new, version=(3, 0)) is not None
    [note] = explain_reloads(new, (2, 8))
    assert "due to 'cookie SRV insert': no reload is needed with HAProxy 3.0" in note
    assert find_change(old, new).dynamic_cookie_backends == frozenset()
    [note] = explain_reloads(file("b 10.0.0.2:80 redir http://x"), (3, 0))
    assert note.endswith("due to 'redir': no reload is needed without 'redir'")
    more = "    cookie SRV insert dynamic\n"
    change = find_change(file(more=more), file("b 10.0.0.2:80", more=more), version=(2, 6))
    assert "enable dynamic-cookie backend web" in next(commands(change, ()))
    assert not list(explain_reloads(file("b 10.0.0.2:80", more=more), (2, 6)))


def test_option_that_only_cancels_another_needs_no_reload():
    more = "    default-server check no-check stick agent-check agent-port 9\n"
    change = find_change(file(more=more), file("b 10.0.0.2:80", more=more))
    assert change.added[0].options == ("inter", "1s", "fall", "5", "agent-check", "agent-port", "9")
    assert ";enable agent web/b" in next(commands(change, ()))


@pytest.mark.parametrize(
    ("options", "implied"),
    [
        ("ssl", ["check-ssl"]),
        ("ssl no-ssl", []),
        ("ssl no-check-ssl", []),
        ("ssl port 81", []),
        ("send-proxy-v2", ["check-send-proxy"]),
        ("send-proxy no-send-proxy", []),
    ],
)
def test_added_server_gets_the_check_options_that_haproxy_cfg_implies(options, implied):
    more = f"    default-server check {options}\n"
    change = find_change(file(more=more), file("b 10.0.0.2:80", more=more))
    assert [word for word in change.added[0].options if word.startswith("check-")] == implied


def test_cookie_that_is_named_like_an_option_is_kept():
    assert find_change(file(), file("b 10.0.0.2:80 cookie stick")).added[0].options[-2:] == (
        "cookie",
        "stick",
    )


def test_weight_changes_alone_and_a_move_alone():
    old = file("a 10.0.0.1:80 weight 5")
    assert find_change(old, file("a 10.0.0.1:80 weight 6")) == ServerChange(weighted=((A, 6),))
    assert find_change(old, file("a 10.0.0.1:81 weight 5")).weighted == ()


def test_new_server_waits_for_its_check_only_if_others_serve():
    change = ServerChange(added=(NewServer(ServerAddress(B, "fd00::2", 80), ("check",)),))
    [waiting], [first] = list(commands(change, {"web"})), list(commands(change, set()))
    assert waiting == f"{first};set server web/b health down"
    assert "add server web/b [fd00::2]:80 " in first


EDITED = "    option httplog\n"


@pytest.mark.parametrize(
    ("servers", "expected"),
    [
        (("a 10.0.0.1:80", "b 10.0.0.2:80"), ["a", "b"]),
        (("b 10.0.0.2:80",), ["b"]),
        ((), []),
        (("a 10.0.0.9:80", "c 10.0.0.3:80", "b 10.0.0.2:80"), ["a", "b", "c"]),
    ],
    ids=["one more", "another", "none", "one that moves and two more"],
)
def test_servers_do_not_wait_for_the_reload_that_an_edit_needs(servers: tuple[str, ...], expected: list[str]):
    running, wanted = file("a 10.0.0.1:80"), file(*servers, more=EDITED)
    assert find_change(running, wanted) is None
    content = with_servers_of(wanted, running)
    assert find_change(running, content) is not None
    assert EDITED.encode() not in content
    assert configured_servers(content) == configured_servers(wanted)
    assert [place.name.server for place in configured_servers(content)] == expected
    assert with_servers_of(wanted, content) == content


def test_a_server_with_other_options_stays_as_it_is_until_the_reload():
    running, wanted = file("a 10.0.0.1:80"), file("a 10.0.0.1:80 ssl", "b 10.0.0.2:80", more=EDITED)
    assert with_servers_of(wanted, running) == with_servers_of(
        file("a 10.0.0.1:80", "b 10.0.0.2:80"), running
    )


def test_a_renamed_backend_keeps_its_servers_until_the_reload():
    running = file("a 10.0.0.1:80")
    wanted = running.replace(b"backend web", b"backend shop")
    assert configured_servers(with_servers_of(wanted, running)) == configured_servers(running)


def test_only_managed_servers_change_in_a_user_managed_file():
    base = ORDINARY.replace("    balance", "    server mine 10.0.0.77:80\n    balance")
    running, wanted = (rendered(text, *names) for text, names in ((base, "a"), (base + EDITED, "bc")))
    content = with_servers_of(wanted.encode(), running.encode())
    assert {place.name.server for place in configured_servers(content)} == {"b", "c", "mine"}
    assert find_change(running.encode(), content) is not None


def test_new_server_is_added_without_its_cookie_if_the_runtime_api_rejects_cookies():
    more = "    cookie SRV insert\n"
    running, wanted = file(more=more), file("a 10.0.0.1:80 cookie a check", more=more)
    assert find_change(running, wanted, version=(2, 6)) is None
    change = find_change(running, with_servers_of(wanted, running, (2, 6)), version=(2, 6))
    assert change is not None
    assert "cookie" not in change.added[0].options
    assert b"cookie a check" in with_servers_of(wanted, running, (3, 0))


@pytest.mark.parametrize("options", ["maxconn 9 weight 6", "weight 6 maxconn 9"])
def test_another_option_that_changes_with_the_weight_needs_a_reload(options):
    assert find_change(file("a 10.0.0.1:80 weight 5"), file(f"a 10.0.0.1:80 {options}")) is None


@pytest.mark.parametrize(
    ("before", "after", "expected"),
    [
        ("server mine 10.0.0.77:80 ssl", "default-server ssl", {"mine"}),
        ("server mine 10.0.0.77:80", "", {"mine"}),
        ("server mine 10.0.0.77:80 backup", "server mine 10.0.0.77:80 backup\n    retries 1", {"a", "mine"}),
        ("", "default-server ssl", {"a"}),
    ],
    ids=["options move", "the line is removed", "the line stays", "no own server"],
)
def test_new_servers_wait_for_the_reload_only_if_they_replace_own_lines(before, after, expected):
    running, wanted = (
        ORDINARY.replace("    balance", f"    {line}\n    balance") for line in (before, after)
    )
    content = with_servers_of(rendered(wanted, "a").encode(), rendered(running).encode())
    assert {place.name.server for place in configured_servers(content)} == expected


@pytest.mark.parametrize(("rule", "starts_down"), [("", False), (f"    {NO_SERVER_RULE}\n", True)])
def test_first_server_must_pass_a_check_only_if_requests_can_wait(rule, starts_down):
    change = find_change(file(more=rule), file("a 10.0.0.1:80 check", more=rule))
    assert ("health down" in ";".join(commands(change, serving=()))) is starts_down


def test_new_servers_do_not_wait_for_a_reload_that_fails():
    with_own_line = ORDINARY.replace("    balance", "    server own 10.0.9.9:80\n    balance")
    wanted, running = (
        parse_config(text.encode()) for text in (rendered(ORDINARY, "a"), rendered(with_own_line))
    )
    config = runtime_or_reload.with_servers_of(wanted, running, can_reload=False)
    assert {name.server for name in config.servers} == {"own", "a"}
