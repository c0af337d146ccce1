"""The Python API and its reference page list the same names."""

import ast
import asyncio
import inspect
import pydoc
import re

import pytest

import gossip
import lb
from gossip.agent.agent import DOCUMENTED
from tests.integration.library.harness import settings
from tests.support.paths import ROOT

PAGE = ROOT / "docs" / "reference" / "python.md"


def first_column(heading):
    """Return the names in the first column of the tables below `heading`."""
    section = PAGE.read_text().split(f"\n## {heading}\n")[1].split("\n## ")[0]
    cells = [line.split("|")[1] for line in section.splitlines() if line.startswith("| `")]
    return sorted(re.findall(r"(?<![\w)])`(?:await )?(\w+)", " ".join(cells)))


def public(thing):
    return sorted(name for name in dir(thing) if not name.startswith("_"))


@pytest.mark.parametrize(
    ("package", "heading"), [(gossip, "All names"), (lb, "Control another load balancer")]
)
def test_page_lists_exactly_the_public_names(package, heading):
    assert first_column(heading) == sorted(package.__all__)
    assert all(getattr(package, name) for name in package.__all__)
    with pytest.raises(AttributeError, match="no attribute 'agnet'"):
        package.agnet  # noqa: B018 - it is the access that fails


async def test_page_lists_exactly_the_methods():
    assert first_column("Use the agent on the same host") == public(gossip.AgentClient)
    async with gossip.open_agent(settings("a")) as agent:
        assert first_column("Methods of an embedded agent") == public(agent) == public(gossip.AsyncioAgent)
        agent.stop()


@pytest.mark.parametrize("name", sorted({*DOCUMENTED} - {"name", "stop"}))
def test_trio_and_asyncio_agents_take_the_same_arguments(name):
    trio_method, asyncio_method = getattr(gossip.Agent, name), getattr(gossip.AsyncioAgent, name)
    assert inspect.signature(trio_method).parameters == inspect.signature(asyncio_method).parameters
    assert inspect.iscoroutinefunction(trio_method) == inspect.iscoroutinefunction(asyncio_method)


def test_no_module_assigns_an_attribute_of_the_agent():
    assigned = []
    for path in (*ROOT.glob("gossip/**/*.py"), *ROOT.glob("lb/**/*.py")):
        if not re.search(r"agent: \"?\w*Agent\b", text := path.read_text()) or "sim" in path.parts[-3:]:
            continue
        for node in ast.walk(ast.parse(text)):
            is_target = isinstance(node, ast.Attribute | ast.Subscript) and isinstance(node.ctx, ast.Store)
            if is_target and re.fullmatch(r"(self\._)?agent\.\w+(\[.*\])?", ast.unparse(node)):
                assigned.append(f"{path.relative_to(ROOT)}:{node.lineno}")
    assert assigned == []


def test_dir_and_help_show_the_lazy_public_names():
    assert set(gossip.__all__) <= set(dir(gossip))
    assert "open_agent(config" in pydoc.plain(pydoc.render_doc(gossip))


def test_trio_agent_under_asyncio_names_the_right_function():
    with pytest.raises(gossip.GossipError, match="use open_asyncio_agent"):
        asyncio.run(gossip.open_agent(settings("a")).__aenter__())


async def test_pages_example_lists_the_addresses_of_a_service():
    (example,) = re.findall(r"```python\naddresses = (.*?)```", PAGE.read_text(), re.DOTALL)
    async with gossip.open_agent(settings("a", services={"shop": "8001 127.0.0.9:8002"})) as agent:
        addresses = eval(example, {"agent": agent, "gossip": gossip})
        assert addresses == [f"{agent.members()[0].address.host}:8001", "127.0.0.9:8002"]
        agent.stop()
