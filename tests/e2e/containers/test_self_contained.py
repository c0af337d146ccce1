"""/opt/gossip needs nothing from the image, and the application's libraries do not disturb it."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from gossip.run.init import DEFAULT_KILL_TIMEOUT
from tests.e2e.containers.build import build_with_agent
from tests.e2e.containers.engine import BUNDLED_PYTHON, Container, Images
from tests.e2e.containers.own_images import GOSSIP, SERVICE, kill_agent, started, wait_for_agent, wait_for_log
from tests.support.waiting import eventually

pytestmark = [pytest.mark.docker, pytest.mark.timeout(600)]

KEY = ("-e", f"GOSSIP_ENCRYPT={Images.key.read_text().strip()}")
MISSING_IMPORTS = r"""import importlib, pathlib, re
statement = r"(?m)^ *(?:from ([\w.]+) import |import ([\w.]+)(?:$|  #| as ))"
for source in pathlib.Path("/opt/gossip/lib").rglob("*.py"):
    for names in re.findall(statement, source.read_text()):
        try:
            importlib.import_module("".join(names))
        except ImportError as error:
            print(error.name)"""
BYTECODE_FLAGS = """import importlib.util, pathlib
sources = pathlib.Path("/opt/gossip").rglob("*.py")
print({pathlib.Path(importlib.util.cache_from_source(source)).read_bytes()[4] for source in sources})"""
FAILING_OPENSSL_CONF = """config_diagnostics = 1
openssl_conf = init
[init]
providers = providers
[providers]
fips = fips
[fips]
activate = 1
"""


@pytest.fixture(scope="module")
def scratch(images: Images, standalone_network: str) -> Iterator[Container]:
    """A container with one program, no writable directory and no capabilities."""
    options = ("--read-only", "--cap-drop=ALL", "-e", "GOSSIP_EVENT_HANDLERS=user=true", *SERVICE, *KEY)
    with started(standalone_network, *options, build_with_agent(images, "scratch")) as container:
        wait_for_agent(container)
        yield container


def test_every_module_that_the_programs_import_is_bundled(scratch: Container) -> None:
    optional = {"asyncio", "rich", "zeroconf"}  # for the library, and the wheel's extras
    optional |= {"acme", "josepy", "requests"}  # only the HAProxy image orders certificates
    optional |= {"multiprocessing"}  # without it, the simulator uses one core
    assert set(scratch.execute(BUNDLED_PYTHON, "-c", MISSING_IMPORTS).split()) == optional


def test_simulator_runs_without_worker_processes(scratch: Container) -> None:
    assert "vanish" in scratch.execute(GOSSIP, "sim", "converge", "--sizes=4", "--jobs=2")


def test_bytecode_does_not_depend_on_modification_times(scratch: Container) -> None:
    assert scratch.execute(BUNDLED_PYTHON, "-c", BYTECODE_FLAGS) == "{1}"  # PEP 552: an unchecked hash


def test_timeout_file_of_init_exists_as_a_mount_point_and_has_the_default(scratch: Container) -> None:
    read = "print(open('/opt/gossip/s6/app/timeout-kill').read())"
    assert int(scratch.execute(BUNDLED_PYTHON, "-c", read)) / 1000 == DEFAULT_KILL_TIMEOUT


def test_regular_expression_filters_members(scratch: Container) -> None:
    assert scratch.id in scratch.execute(GOSSIP, "members", "-name=[0-9a-f]{12}")


def test_event_handler_names_the_missing_shell(scratch: Container) -> None:
    scratch.execute(GOSSIP, "event", "hello")
    wait_for_log(scratch, "/bin/sh does not exist")


def test_drain_outlasts_the_agent_on_a_read_only_root(scratch: Container) -> None:
    def tags() -> dict[str, str]:
        return json.loads(scratch.execute(GOSSIP, "members", "-format=json"))["members"][0]["tags"]

    serving = tags()
    scratch.execute(GOSSIP, "drain")
    drained = tags()
    kill_agent(scratch)
    assert tags() == drained != serving


def test_agent_loads_nothing_from_the_image_and_handlers_get_the_hidden_variables(
    images: Images, standalone_network: str, tmp_path: Path
) -> None:
    (tmp_path / "openssl.cnf").write_text(FAILING_OPENSSL_CONF)
    (tmp_path / "agent.toml").write_text(
        'event_handlers = ["member-join=env >/env; cat /proc/$PPID/maps >/m; mv /m /maps"]'
    )
    hidden = {"LD_PRELOAD=/lib/libc.so", "LD_LIBRARY_PATH=/lib", "OPENSSL_CONF=/etc/gossip/openssl.cnf"}
    options = ("-v", f"{tmp_path}:/etc/gossip:ro", *SERVICE, *KEY, *(f"--env={each}" for each in hidden))
    with started(standalone_network, *options, build_with_agent(images, "busybox")) as container:
        eventually(lambda: container.execute("ls", "/maps"), what=lambda: container.logs)
        assert hidden <= set(container.execute("cat", "/env").splitlines())
        files = {word for word in container.execute("cat", "/maps").split() if word.startswith("/")}
        assert BUNDLED_PYTHON in files
        assert all(file.startswith("/opt/gossip/") for file in files), files
        for package in ("libc6", "libssl3"):
            assert package in container.execute("cat", "/opt/gossip/licences/versions.txt")
            assert "Copyright" in container.execute("cat", f"/opt/gossip/licences/{package}.copyright")


def test_interpreter_gets_the_variables_that_describe_the_processor(images: Images) -> None:
    variables = {"OPENSSL_armcap=0", "OPENSSL_ia32cap=0"}
    options = (*SERVICE, *KEY, *(f"--env={each}" for each in variables))
    with started("none", *options, build_with_agent(images, "busybox")) as container:
        eventually(lambda: BUNDLED_PYTHON in container.execute("cat", "/proc/1/cmdline"))
        assert variables <= set(container.execute("cat", "/proc/1/environ").split("\0"))
