"""The commands beside a person's own haproxy.cfg, of which only marked lines are ours."""

import pytest
import trio

from lb.cli import run
from tests.integration.lb.cli.cli_runner import Person
from tests.integration.lb.test_run import balancing
from tests.integration.lb.test_user_config import FLAGS, write
from tests.support.real_haproxy import Site, eventually, web_servers


@pytest.mark.haproxy
@pytest.mark.trio
async def test_his_file_is_compared_frozen_and_never_rolled_back(site: Site, capsys) -> None:
    write(site)
    person = Person(site.config, capsys)

    async def say(*words: str, code: int = 0) -> str:
        return await trio.to_thread.run_sync(lambda: person.say(*words, code=code))

    async with web_servers("a", "b") as ports, balancing(site, **FLAGS) as scene:
        await scene.join_server("a", ports["a"])
        await scene.runs("a")

        async def agrees() -> bool:
            return "file, worker and plan agree" in await trio.to_thread.run_sync(person.glance)

        await eventually(agrees)
        await say("freeze")
        frozen = site.config.read_bytes()
        await scene.join_server("b", ports["b"])

        async def is_planned() -> bool:
            return "+    server b " in await say("plan")

        await eventually(is_planned)
        assert "undo the edit in the file" in await say("rollback", code=1)
        assert site.config.read_bytes() == frozen
        await say("release")
        await scene.runs("a", "b")


@pytest.mark.haproxy
@pytest.mark.trio
async def test_the_status_tells_of_a_refused_edit_and_of_a_backend_that_answers_nothing(site, capsys) -> None:
    write(site)
    person = Person(site.config, capsys)

    async def says(code: int, words: str) -> bool:
        found = await trio.to_thread.run_sync(run, ["status", f"--config-path={site.config}"])
        return words in capsys.readouterr().out and found == code

    async with balancing(site, **FLAGS) as scene:
        async with web_servers("a") as ports:
            await scene.join_server("a", ports["a"])
            await scene.runs("a")
            await eventually(lambda: says(0, "file, worker and plan agree"))
            edited = write(site, lambda text: text.replace("balance", "balnce"))
            await eventually(lambda: says(4, "unknown keyword 'balnce'"))
            plan = await trio.to_thread.run_sync(lambda: person.say("plan"))
            assert "no change is due" in plan
            assert site.config.read_bytes() == edited
            write(site)
            await eventually(lambda: says(0, "file, worker and plan agree"))
        await eventually(lambda: says(3, "DOWN"))
