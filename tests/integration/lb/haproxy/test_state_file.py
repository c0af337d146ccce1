"""After a reload, the owner's newest word counts; what only the old worker knew is kept."""

from functools import partial
from typing import NamedTuple

import pytest

from lb.haproxy.api.command_socket import CommandSocket
from lb.haproxy.api.servers_state import AdminState
from lb.haproxy.api.state_file import COLUMNS, make_state
from lb.haproxy.config.parser import ServerName
from tests.support.real_haproxy import HOST, Site, eventually

pytestmark = pytest.mark.haproxy
S = ServerName("web", "s")
DEAD = f"{HOST}:1"
TRACKING = f"server s {DEAD} track t"


class Seen(NamedTuple):
    """What a worker says about a server."""

    is_up: bool
    admin: AdminState
    weight: int
    options: tuple[str, ...]  # TLS, and the port of its check


async def seen(site: Site) -> Seen:
    [row] = [row for row in await site.haproxy.runtime.servers() if row.place.name == S]
    state = AdminState.MAINT if row.is_in_maintenance else row.by_command
    words = row.line.split()
    return Seen(row.operation != 0, state, int(words[7]), tuple(words[20:22]))


async def is_down(site: Site) -> bool:
    return not (await seen(site)).is_up


async def after_reload(
    site: Site, old: str, new: str, *commands: str, must_fail: bool = False, before: str = "", then=None
) -> Seen:
    """Reload from the lines `old` of a backend to `new`, after `commands`, and maybe once the server is down.

    If commands have brought the worker to another file since its start, that is `before`.
    """

    def file(lines: str) -> bytes:
        base = site.content({"other": 1}).replace(b"default-server inter 500ms", b"default-server inter 50ms")
        return base + "".join(f"    {line}\n" for line in lines.split("; ")).encode()

    async with site.running(file(old)):
        for command in commands:
            assert not (await CommandSocket(site.sockets.admin).ask(command)).strip()
        if must_fail:
            await eventually(partial(is_down, site))
        site.config.write_bytes(file(new))
        # The first checks of the new worker come later than this look.
        await site.haproxy.take(file(new), file(before or old), must_reload=True)
        if then is not None:
            await eventually(then)
        return await seen(site)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (f"server s {DEAD} check", f"server s {DEAD}"),
        (f"default-server check; server s {DEAD}", f"server s {DEAD}"),
        (f"server t {DEAD} check; {TRACKING}", f"server t {DEAD} check inter 60s; {TRACKING}"),
        (f"server s {DEAD} agent-check agent-port 1 agent-inter 50ms check", f"server s {DEAD}"),
    ],
    ids=["in its line", "for all", "of the tracked one", "by an agent"],
)
@pytest.mark.trio
async def test_server_whose_check_was_removed_is_no_longer_down(site: Site, old: str, new: str) -> None:
    assert (await after_reload(site, old, new, must_fail=True)).is_up


@pytest.mark.trio
async def test_server_is_checked_once_its_owner_says_so(site: Site) -> None:
    found = await after_reload(
        site, f"server s {DEAD}", f"server s {DEAD} check", then=partial(is_down, site)
    )
    assert not found.is_up


@pytest.mark.trio
async def test_server_that_arrives_drained_is_checked(site: Site) -> None:
    content = site.content({"s": 1})
    async with site.running(site.content({})):
        site.config.write_bytes(content)
        await site.haproxy.take(content, None, {S: AdminState.DRAIN})
        assert (await seen(site)).admin is AdminState.DRAIN
        await eventually(partial(is_down, site))


@pytest.mark.parametrize("check", ["", " check inter 60s"])
@pytest.mark.trio
async def test_disabled_server_serves_once_its_owner_says_so(site: Site, check: str) -> None:
    found = await after_reload(site, f"server s {DEAD}{check} disabled", f"server s {DEAD}{check}")
    assert found[:2] == (True, AdminState.READY)


@pytest.mark.trio
async def test_server_is_disabled_once_its_owner_says_so(site: Site) -> None:
    found = await after_reload(site, f"server s {DEAD}", f"server s {DEAD} disabled")
    assert found.admin is AdminState.MAINT


@pytest.mark.parametrize("state", [AdminState.DRAIN, AdminState.MAINT])
@pytest.mark.trio
async def test_state_by_command_outlasts_an_edit_of_the_server(site: Site, state: AdminState) -> None:
    said = f"set server web/s state {state}"
    found = await after_reload(site, f"server s {DEAD} weight 3", f"server s {DEAD} weight 0 maxconn 9", said)
    assert found.admin is state


@pytest.mark.parametrize(
    ("weights", "command", "kept"),
    [("3 3", 7, 7), ("3 5", 7, 5), ("0 5", 0, 5), ("5 0", 5, 0)],
    ids=["a person's", "the file has changed", "from zero", "to zero"],
)
@pytest.mark.trio
async def test_weight_by_command_lasts_until_the_file_has_another(
    site: Site, weights: str, command: int, kept: int
) -> None:
    old, new = (f"server s {DEAD} weight {weight}" for weight in weights.split())
    assert (await after_reload(site, old, new, f"set server web/s weight {command}")).weight == kept


@pytest.mark.trio
async def test_weight_that_came_from_the_file_by_command_ends_with_it(site: Site) -> None:
    first, second = (f"server s {DEAD} weight {weight}" for weight in (3, 7))
    found = await after_reload(site, first, first, "set server web/s weight 7", before=second)
    assert found.weight == 3


@pytest.mark.trio
async def test_tls_and_the_port_of_checks_are_those_of_the_new_file(site: Site) -> None:
    old, new = f"server s {DEAD} check port 8", f"server s {DEAD} check port 9 ssl verify none"
    assert (await after_reload(site, old, new, "set server web/s state drain")).options == ("1", "9")


def test_only_servers_with_the_same_address_keep_their_state() -> None:
    table = [
        "1",
        f"# {' '.join(COLUMNS)} srv_use_ssl",
        *(
            f"3 web 7 {name} {host} 0 {admin} 3 3 5 6 2 0 6 0 0 1 {name}.test 80 - 1"
            for name, host, admin in (
                ("same", "10.0.0.1", 8),
                ("moved", "10.0.0.2", 8),
                ("gone", "10.0.0.3", 8),
            )
        ),
        "3 web 7 named 10.0.0.4 0 1 3 3 5 6 2 0 6 0 0 1 named.test 80 - 1",
        "3 web 7 unknown - 0 32 3 3 5 6 2 0 6 0 0 1 unknown.test 80 - 1",
    ]
    lines = ("same 10.0.0.1:80", "moved 10.0.0.9:80", "named named.test:80", "unknown unknown.test:80")
    content = ("backend web\n" + "".join(f"  server {line}\n" for line in lines)).encode()
    assert make_state("\n".join(table), content, content).decode().splitlines()[1:] == [
        f"# {' '.join(COLUMNS)}",
        "3 web 7 same 10.0.0.1 0 8 3 3 5 6 2 0 6 0 0 1 - 80 -",
        "3 web 7 named - 2 1 3 3 5 1 0 0 6 0 0 1 - 80 -",
    ]
