"""A released version that knows no marks meets a person's haproxy.cfg with marked lines, after a rollback."""

import subprocess
from pathlib import Path

from tests.compat.versions import program_of
from tests.unit.lb.render.sample_configs import ORDINARY, rendered


def test_the_released_version_does_not_take_a_marked_file_for_its_own(tmp_path: Path) -> None:
    config = tmp_path / "haproxy.cfg"
    config.write_text(rendered(ORDINARY, "web-1"))
    command = [*program_of("931629c", tmp_path, "lb"), "run", "--config-path", str(config)]
    done = subprocess.run(
        [*command, "--bind", "127.0.0.1"], capture_output=True, text=True, timeout=60, check=False
    )
    assert done.returncode == 2
    assert "gossip-lb did not write it" in done.stderr
    assert config.read_text() == rendered(ORDINARY, "web-1")
