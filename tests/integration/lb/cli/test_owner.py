"""Tests the commands with a user-managed haproxy.cfg, in which gossip-lb changes only managed blocks."""

import pytest
import trio

from lb.cli import run
from tests.integration.lb.cli.cli_runner import CliRunner
from tests.integration.lb.run_harness import balancing
from tests.integration.lb.user_config_harness import FLAGS, write
from tests.support.real_haproxy import HAProxySite, web_servers
from tests.support.waiting import eventually_async


@pytest.mark.haproxy
@pytest.mark.trio
async def test_user_config_supports_plan_and_freeze_but_not_rollback(site: HAProxySite, capsys) -> None:
    write(site)
    operator = CliRunner(site.config, capsys)

    async def run_command(*words: str, code: int = 0) -> str:
        return await trio.to_thread.run_sync(lambda: operator.run_command(*words, code=code))

    async with web_servers("a", "b") as ports, balancing(site, **FLAGS) as scene:
        await scene.join_server("a", ports["a"])
        await scene.runs("a")

        async def agrees() -> bool:
            return "HAProxy runs the desired configuration" in await trio.to_thread.run_sync(
                operator.status_text
            )

        await eventually_async(agrees)
        await run_command("freeze")
        frozen = site.config.read_bytes()
        await scene.join_server("b", ports["b"])

        async def is_planned() -> bool:
            return "+    server b " in await run_command("plan")

        await eventually_async(is_planned)
        assert "undo the edit in the file" in await run_command("rollback", code=1)
        assert site.config.read_bytes() == frozen
        await run_command("unfreeze")
        await scene.runs("a", "b")


@pytest.mark.haproxy
@pytest.mark.trio
async def test_status_reports_a_rejected_edit_and_a_backend_without_healthy_servers(site, capsys) -> None:
    write(site)
    operator = CliRunner(site.config, capsys)

    async def says(code: int, words: str) -> bool:
        found = await trio.to_thread.run_sync(run, ["status", f"--config-path={site.config}"])
        # The text is wrapped, at positions that depend on the length of the test's directory.
        return words in " ".join(capsys.readouterr().out.split()) and found == code

    async with balancing(site, **FLAGS) as scene:
        async with web_servers("a") as ports:
            await scene.join_server("a", ports["a"])
            await scene.runs("a")
            await eventually_async(lambda: says(0, "HAProxy runs the desired configuration"))
            edited = write(site, lambda text: text.replace("balance", "balnce"))
            await eventually_async(lambda: says(4, "unknown keyword 'balnce'"))
            plan = await trio.to_thread.run_sync(lambda: operator.run_command("plan"))
            assert "No changes pending" in plan
            assert site.config.read_bytes() == edited
            write(site)
            await eventually_async(lambda: says(0, "HAProxy runs the desired configuration"))
        await eventually_async(lambda: says(3, "DOWN"))
