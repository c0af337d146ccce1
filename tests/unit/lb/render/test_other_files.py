"""Settings in HAProxy's other configuration files apply to the file that contains the managed blocks."""

from pathlib import Path

import pytest

from gossip.errors import ConfigError
from lb.haproxy.config.includes import FileSet, IncludedFile
from lb.haproxy.render.lint import advise, ring_notes
from lb.haproxy.render.managed_block_renderer import ManagedBlockRenderer
from lb.haproxy.render.render_config import RenderConfig
from tests.unit.lb.render.sample_configs import plan

BACKEND = "backend nodes\n    balance roundrobin\n"


def files(*above: str, below: str = "", is_known: bool = True) -> FileSet:
    companions = [IncludedFile(Path(f"/{number}.cfg"), text.encode()) for number, text in enumerate(above)]
    return FileSet(tuple(companions), (IncludedFile(Path("/z.cfg"), below.encode()),), is_known)


def rendered(files: FileSet, text: str = BACKEND) -> str:
    renderer = ManagedBlockRenderer(text.encode(), ("nodes",), RenderConfig(), files=files)
    return renderer.render(plan("a")).decode()


@pytest.mark.parametrize(
    ("above", "backend", "is_added"),
    [
        (["defaults\n retries 1\n"], BACKEND, False),
        (["defaults\n retries 1\n", "defaults\n mode http\n"], BACKEND, True),
        (["defaults a\n retries 1\n", "defaults b\n mode http\n"], f"{BACKEND[:13]} from a\n", False),
        (["defaults a\n retries 1\n", "defaults from a\n mode http\n"], BACKEND, False),
        (["defaults\n retries 1\n"], f"defaults\n mode http\n{BACKEND}", True),
        (["defaults from\n retries 1\n", "defaults\n mode http\n"], 'backend nodes from "from"\n', False),
        ([], BACKEND, True),
    ],
)
def test_nearest_defaults_section_of_all_files_applies(
    above: list[str], backend: str, is_added: bool
) -> None:
    later = "defaults\n retries 2\n"
    assert ("    retries 3\n" in rendered(files(*above, below=later), backend)) == is_added


def test_only_servers_are_added_while_the_other_files_are_unknown() -> None:
    text = rendered(files(is_known=False))
    assert "server a 10.0.0.1:3000" in text
    assert "retries" not in text
    assert "timeout" not in text
    assert "stats socket" not in text
    assert "stats socket" in rendered(files(is_known=False), f"global\n maxconn 9\n{BACKEND}")
    assert "retries 3" in rendered(files(is_known=False), f"defaults\n mode http\n{BACKEND}")


def test_requests_wait_although_the_other_files_are_unknown() -> None:
    content, config = f"{BACKEND}    mode http\n".encode(), RenderConfig(wait_for_server="30s")
    renderer = ManagedBlockRenderer(content, ("nodes",), config, files=files(is_known=False))
    assert b"server lb:wait " in renderer.render(plan("a"))
    assert b"disable-l7-retry unless" not in renderer.render(plan("a"))
    assert any(note.startswith("backend nodes: only servers are added") for note in advise(renderer))


def test_advice_names_the_file_of_each_line() -> None:
    others = files("global\n close-spread-time 3s\ndefaults\n retries 1\n")
    notes = advise(ManagedBlockRenderer(BACKEND.encode(), ("nodes",), RenderConfig(), files=others))
    assert any("retries 1 (line 4 of /0.cfg)" in note for note in notes)
    assert any(note.startswith("line 2 of /0.cfg: close-spread-time") for note in notes)


def test_a_backend_in_another_file_is_found_there() -> None:
    with pytest.raises(ConfigError, match=r"no backend 'nodes': the file has api \(/z.cfg has it"):
        rendered(files(below=BACKEND), "backend api\n")


def test_default_server_options_from_another_file_are_repeated() -> None:
    text = rendered(files("defaults\n mode http\n default-server inter 700ms\n"))
    assert "    default-server inter 700ms\n" in text


def test_ring_backing_file_is_reported() -> None:
    [note] = ring_notes([b"ring logs\n size 9\n backing-file /var/log/ring\n", BACKEND.encode()])
    assert note.startswith("ring logs: from HAProxy 2.8")
    assert "moves /var/log/ring to /var/log/ring.bak" in note
