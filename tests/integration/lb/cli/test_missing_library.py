"""pip installs `gossip-lb` even without the extra that has its libraries."""

import subprocess
import sys

import pytest


def run_without(library, command, folder):
    program = f"import sys; sys.modules[{library!r}] = None; from lb.cli import main; sys.exit(main())"
    arguments = [sys.executable, "-c", program, command, f"--config-path={folder}/haproxy.cfg"]
    return subprocess.run(arguments, capture_output=True, text=True, timeout=60, check=False)


@pytest.mark.parametrize("command", ["run", "check"])
@pytest.mark.parametrize("library", ["inotify_simple", "jinja2"])
def test_one_line_names_the_missing_extra(library, command, tmp_path):
    done = run_without(library, command, tmp_path)
    assert done.returncode == 1
    assert done.stderr == f"gossip-lb: the Python library {library} is missing: install 'gossip-agent[lb]'\n"


def test_extra_is_not_blamed_for_a_library_that_it_does_not_have(tmp_path):
    done = run_without("trio", "check", tmp_path)
    assert "trio" in done.stderr
    assert "gossip-agent[lb]" not in done.stderr
