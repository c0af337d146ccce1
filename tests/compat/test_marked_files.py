"""After a rollback, a release without managed blocks finds a user-managed haproxy.cfg with such a block."""

import subprocess
from pathlib import Path

import pytest

from tests.compat.versions import program_of
from tests.unit.lb.render.sample_configs import ORDINARY, rendered


@pytest.mark.needs("history")
def test_old_release_does_not_mistake_a_user_managed_config_for_a_generated_one(tmp_path: Path) -> None:
    config = tmp_path / "haproxy.cfg"
    config.write_text(rendered(ORDINARY, "web-1"))
    command = [*program_of("931629c", tmp_path, "lb"), "run", "--config-path", str(config)]
    done = subprocess.run(
        [*command, "--bind", "127.0.0.1"], capture_output=True, text=True, timeout=60, check=False
    )
    assert done.returncode == 2
    assert "gossip-lb did not write it" in done.stderr
    assert config.read_text() == rendered(ORDINARY, "web-1")
