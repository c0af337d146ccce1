"""If `--template` is omitted at a restart, its frontend lines are either kept or reported as lost."""

import pytest
import trio

from gossip.errors import ConfigError
from lb.haproxy.config.managed_block import remove_managed_blocks
from lb.haproxy.config.parser import is_unedited_generated
from lb.haproxy.render.renderer import Renderer
from lb.policy.plan import make_plan
from tests.integration.lb.run_harness import balancing, lb_config, prepare
from tests.integration.lb.user_config_harness import FLAGS, get, write
from tests.support.real_haproxy import HAProxySite, web_servers
from tests.support.waiting import Retry

pytestmark = pytest.mark.haproxy


@pytest.mark.trio
async def test_lines_from_a_plain_template_are_kept(site: HAProxySite) -> None:
    theirs = site.directory / "theirs.cfg"
    text = write(site)
    site.config.rename(theirs)
    async with web_servers("a") as ports:
        async with balancing(site, **FLAGS, template=str(theirs)) as scene:
            await scene.join_server("a", ports["a"])
            await scene.runs("a")
        assert is_unedited_generated(site.config.read_bytes())
        await trio.to_thread.run_sync(prepare, lb_config(site, **FLAGS))
        async with balancing(site, **FLAGS) as scene:
            await scene.join_server("a", ports["a"])
            await scene.runs("a")
            async for attempt in Retry():
                with attempt:
                    assert "200 OK" in await get(site)
            assert remove_managed_blocks(site.config.read_bytes()) == text
    with pytest.raises(ConfigError, match="start with that --template again"):
        prepare(lb_config(site))


def test_lines_lost_from_a_jinja_template_are_logged(
    site: HAProxySite, caplog: pytest.LogCaptureFixture
) -> None:
    content = site.content({})
    site.config.write_bytes(content)
    prepare(lb_config(site))
    assert "clients lose" not in caplog.text
    more = lb_config(site, listen=("127.0.0.1:1",))
    prepare(more)
    [record] = [r for r in caplog.records if r.getMessage().startswith("clients lose")]
    assert record.lost == f"frontend http: bind {lb_config(site).listen[0]}"


def test_only_the_removed_route_is_reported_as_lost(site: HAProxySite, caplog) -> None:
    config = lb_config(site, routes={"a.example": "web", "*.example/api": "web"})
    site.config.write_bytes(Renderer(config.render).render(make_plan([], config.plan()).plan))
    prepare(lb_config(site, routes={"a.example": "web"}))
    [record] = [r for r in caplog.records if r.getMessage().startswith("clients lose")]
    assert record.lost == "route:*.example:/api/ web"
