"""After a reload, the new configuration takes precedence, and the old worker's runtime state is kept."""

import socket
from collections.abc import Iterator
from functools import partial
from typing import NamedTuple

import pytest
from msgspec.structs import replace

from lb.haproxy.api.command_socket import CommandSocket
from lb.haproxy.api.reload_state import build_state_file
from lb.haproxy.api.show_servers import COLUMNS, AdminState, admin_state, is_in_maintenance
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.render.backend_settings import BackendSettings
from lb.haproxy.render.managed_block_renderer import ManagedBlockRenderer
from lb.haproxy.render.renderer import Renderer
from lb.policy.view import ServerName
from tests.integration.lb.haproxy.custom_config import configuration
from tests.support.real_haproxy import HOST, HAProxySite, web_servers
from tests.support.waiting import eventually_async

pytestmark = pytest.mark.haproxy
S = ServerName("web", "s")
DEAD = f"{HOST}:1"
TRACKING = f"server s {DEAD} track t"


class ObservedServer(NamedTuple):
    """A server's state as reported by the worker."""

    is_up: bool
    admin: AdminState
    weight: int
    options: tuple[str, ...]  # the TLS setting and the check port


@pytest.fixture
def pending_check() -> Iterator[str]:
    """Provide the server options for a health check that neither passes nor fails during the test.

    A new worker starts its first checks at once, whatever their interval. This check waits for a TLS
    handshake that never comes, so the server keeps the state that the state file gave it.
    """
    with socket.create_server((HOST, 0)) as listener:
        yield f"check inter 60s check-ssl verify none port {listener.getsockname()[1]}"


async def observe(site: HAProxySite) -> ObservedServer:
    [words] = [
        line.split() for line in (await site.haproxy.runtime.servers_table()).splitlines() if " s " in line
    ]
    fields = dict(zip(COLUMNS, words, strict=False))
    state = AdminState.MAINT if is_in_maintenance(fields) else admin_state(int(fields["srv_admin_state"]))
    return ObservedServer(
        fields["srv_op_state"] != "0", state, int(fields["srv_uweight"]), tuple(words[20:22])
    )


async def is_down(site: HAProxySite) -> bool:
    return not (await observe(site)).is_up


async def after_reload(
    site: HAProxySite,
    old: str,
    new: str,
    *commands: str,
    must_fail: bool = False,
    before: str = "",
    then=None,
) -> ObservedServer:
    """Reload from the backend lines `old` to `new`, and return the server's state afterwards.

    `commands` are sent before the reload. With `must_fail`, the reload waits until the server is DOWN. If
    runtime updates have applied another configuration since the worker started, pass its lines as `before`.
    """

    def file(lines: str) -> bytes:
        base = site.content({"other": 1}).replace(b"default-server inter 2s", b"default-server inter 50ms")
        added = ("timeout connect 60s", "timeout check 60s", *lines.split("; "))  # for `pending_check`
        return base + "".join(f"    {line}\n" for line in added).encode()

    async with site.running(file(old)):
        for command in commands:
            assert not (await CommandSocket(site.sockets.admin).ask(command)).strip()
        if must_fail:
            await eventually_async(partial(is_down, site))
        site.config.write_bytes(file(new))
        await site.haproxy.load_config(
            parse_config(file(new)), parse_config(file(before or old)), must_reload=True
        )
        if then is not None:
            await eventually_async(then)
        return await observe(site)


@pytest.mark.parametrize(
    ("old", "new"),
    [
        (f"server s {DEAD} check", f"server s {DEAD}"),
        (f"default-server check; server s {DEAD}", f"server s {DEAD}"),
        (f"server s {DEAD} agent-check agent-port 1 agent-inter 50ms check", f"server s {DEAD}"),
    ],
    ids=["in its line", "for all", "by an agent"],
)
@pytest.mark.trio
async def test_server_whose_check_was_removed_is_no_longer_down(
    site: HAProxySite, old: str, new: str
) -> None:
    assert (await after_reload(site, old, new, must_fail=True)).is_up


@pytest.mark.trio
async def test_server_is_no_longer_down_once_its_tracked_server_has_no_check(site: HAProxySite) -> None:
    old, new = (f"server t {DEAD} {check}; {TRACKING}" for check in ("check", "agent-check agent-port 1"))
    assert (await after_reload(site, old, new, must_fail=True)).is_up


@pytest.mark.parametrize(
    "lines",
    [
        f"server s {DEAD} CHECK",
        f"default-server CHECK; server s {DEAD}",
        f"server t {DEAD} CHECK; {TRACKING}",
    ],
    ids=["in its line", "for all", "tracked"],
)
@pytest.mark.trio
async def test_server_stays_down_until_a_changed_check_passes(site, pending_check, lines) -> None:
    old, new = lines.replace("CHECK", "check"), f"timeout server 70s; {lines.replace('CHECK', pending_check)}"
    assert not (await after_reload(site, old, new, must_fail=True)).is_up


@pytest.mark.trio
async def test_server_stays_down_if_it_gets_an_agent_check_too(site, pending_check) -> None:
    old, new = f"server s {DEAD} check", f"server s {DEAD} {pending_check} agent-check agent-port 1"
    assert not (await after_reload(site, old, new, must_fail=True)).is_up


@pytest.mark.trio
async def test_server_that_was_one_check_from_down_is_down_after_one_failed_check(
    site, pending_check
) -> None:
    old, new = f"server s {DEAD} {pending_check}", f"server s {DEAD} check inter 9m fastinter 9m"
    assert not (await after_reload(site, old, new, then=partial(is_down, site))).is_up


@pytest.mark.parametrize(("command", "kept"), [("state drain", AdminState.DRAIN), ("weight 7", 7)])
@pytest.mark.trio
async def test_server_that_is_nearly_down_keeps_what_a_command_has_set(site, pending_check, command, kept):
    line = f"server s {DEAD} {pending_check}"
    assert kept in await after_reload(site, line, line, f"set server web/s {command}")


@pytest.mark.trio
async def test_server_that_a_command_has_enabled_is_not_in_maintenance(
    site: HAProxySite, pending_check: str
) -> None:
    old, new = (f"server s {DEAD} disabled {check}" for check in ("check", pending_check))
    found = await after_reload(site, old, new, "enable server web/s", must_fail=True)
    assert found.admin is AdminState.READY


@pytest.mark.parametrize("is_generated", [True, False], ids=["generated", "user-managed"])
@pytest.mark.parametrize("rise", ["", " rise 2"])
@pytest.mark.trio
async def test_slow_start_ends_instead_of_beginning_again(
    site: HAProxySite, is_generated: bool, rise: str
) -> None:
    async def is_warming_up() -> bool:
        return (await site.haproxy.observer.view()).servers[S].slow_start < 50

    lines = (f"default-server slowstart 1h{rise}",)
    if is_generated:
        site.renderer = Renderer(replace(site.render_config, backend={"web": BackendSettings(lines=lines)}))
    else:
        site.renderer = ManagedBlockRenderer(configuration(site, {}, {}, lines), ["web"], site.render_config)
    async with web_servers("s") as ports, site.running(site.content(ports)):
        await site.haproxy.runtime.set_health([S], "down")
        await eventually_async(is_warming_up)
        config = parse_config(site.content(ports))
        old = await site.haproxy.identity()
        await site.haproxy.load_config(config, config, must_reload=True)

        async def is_replaced() -> bool:
            return await site.haproxy.identity() not in (None, old)

        await eventually_async(is_replaced)
        assert not await is_warming_up()


@pytest.mark.trio
async def test_server_is_checked_once_the_config_adds_a_check(site: HAProxySite) -> None:
    found = await after_reload(
        site, f"server s {DEAD}", f"server s {DEAD} check", then=partial(is_down, site)
    )
    assert not found.is_up


@pytest.mark.trio
async def test_server_added_as_drained_is_checked(site: HAProxySite) -> None:
    content = site.content({"s": 1})
    async with site.running(site.content({})):
        site.config.write_bytes(content)
        await site.haproxy.load_config(parse_config(content), None, {S: AdminState.DRAIN})
        assert (await observe(site)).admin is AdminState.DRAIN
        await eventually_async(partial(is_down, site))


@pytest.mark.parametrize("has_check", [False, True])
@pytest.mark.trio
async def test_disabled_server_serves_once_the_config_enables_it(
    site: HAProxySite, pending_check: str, has_check: bool
) -> None:
    line = f"server s {DEAD} {pending_check if has_check else ''}"
    found = await after_reload(site, f"{line} disabled", line)
    assert found[:2] == (True, AdminState.READY)


@pytest.mark.trio
async def test_server_is_disabled_once_the_config_disables_it(site: HAProxySite) -> None:
    found = await after_reload(site, f"server s {DEAD}", f"server s {DEAD} disabled")
    assert found.admin is AdminState.MAINT


@pytest.mark.parametrize("state", [AdminState.DRAIN, AdminState.MAINT])
@pytest.mark.trio
async def test_runtime_admin_state_survives_an_edit_of_the_server_line(
    site: HAProxySite, state: AdminState
) -> None:
    said = f"set server web/s state {state}"
    found = await after_reload(site, f"server s {DEAD} weight 3", f"server s {DEAD} weight 0 maxconn 9", said)
    assert found.admin is state


@pytest.mark.parametrize(
    ("weights", "command", "kept"),
    [("3 3", 7, 7), ("3 5", 7, 5), ("0 5", 0, 5), ("5 0", 5, 0)],
    ids=["an operator's", "the file has changed", "from zero", "to zero"],
)
@pytest.mark.trio
async def test_runtime_weight_lasts_until_the_configured_weight_changes(
    site: HAProxySite, weights: str, command: int, kept: int
) -> None:
    old, new = (f"server s {DEAD} weight {weight}" for weight in weights.split())
    assert (await after_reload(site, old, new, f"set server web/s weight {command}")).weight == kept


@pytest.mark.trio
async def test_configured_weight_applied_at_runtime_is_dropped_with_its_config(site: HAProxySite) -> None:
    first, second = (f"server s {DEAD} weight {weight}" for weight in (3, 7))
    found = await after_reload(site, first, first, "set server web/s weight 7", before=second)
    assert found.weight == 3


@pytest.mark.trio
async def test_tls_and_check_port_come_from_the_new_config(site: HAProxySite) -> None:
    old, new = f"server s {DEAD} check port 8", f"server s {DEAD} check port 9 ssl verify none"
    assert (await after_reload(site, old, new, "set server web/s state drain")).options == ("1", "9")


def test_moved_server_keeps_only_its_admin_state() -> None:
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
    config = parse_config(("backend web\n" + "".join(f"  server {line}\n" for line in lines)).encode())
    assert build_state_file("\n".join(table), config, config, {}).decode().splitlines()[1:] == [
        f"# {' '.join(COLUMNS)}",
        "3 web 7 same 10.0.0.1 0 8 3 3 5 6 2 0 6 0 0 1 - 80 -",
        "3 web 7 named - 2 1 3 3 5 1 0 0 6 0 0 1 - 80 -",
        "1 web 1 moved 10.0.0.9 2 8 100 100 0 1 0 0 0 0 0 0 - 80 -",
    ]
