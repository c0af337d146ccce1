"""``apt purge`` deletes the state of gossip-lb, except for the files without which HAProxy cannot start."""

import subprocess
from pathlib import Path

import pytest

from tests.integration.lb.certificates.harness import started
from tests.support.certificates import issue
from tests.support.paths import ROOT


def purge(directory: Path) -> set[Path]:
    script = f'. {ROOT}/deploy/package/services.sh; purge_unnamed_files "$0"'
    subprocess.run(["sh", "-ec", script, directory], check=True)
    return set(directory.rglob("*"))


@pytest.mark.parametrize("uses_https", [True, False])
def test_purge_keeps_only_what_haproxy_cfg_names(tmp_path, uses_https):
    source, directory = tmp_path / "source", tmp_path / "haproxy"
    for each in (source, directory / ".lb.history"):
        each.mkdir(parents=True)
    for _ in range(2):
        (source / "a.pem").write_bytes(issue("a.example").combined)
        files = started(directory, source=source).published
    bind = f":443 ssl crt-list {files.crt_list}" if uses_https else ":80"
    for name in (".lb.good", ".lb.state", ".lb.history/changes", "haproxy.cfg"):
        (directory / name).write_text(f"server-state-file {directory}/.lb.state\nbind {bind}\n")
    needed = [Path(files.crt_list), files.found.certificates[0].path] if uses_https else []
    assert purge(directory) == {directory / "haproxy.cfg", *needed, *(path.parent for path in needed)}


def test_purge_of_an_empty_directory_succeeds(tmp_path):
    assert purge(tmp_path) == set()
