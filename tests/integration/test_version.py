"""`gossip --version` increases with every commit and identifies that commit, wherever it was built."""

import subprocess
import sys
import zipfile
from itertools import pairwise

import pytest
from packaging.version import Version

from gossip.version import RELEASE, VERSION_FILE, build, commit_of, version_of
from tests.support.http_client import urlopen
from tests.support.isolation import free_block
from tests.support.paths import ROOT
from tests.support.waiting import TIMEOUT, accepts_connections, eventually

pytestmark = pytest.mark.needs("git", "dpkg")


def git(folder, *words):
    identity = ("-c", "user.name=gossip", "-c", "user.email=gossip@example.com")
    done = subprocess.run(["git", *identity, *words], cwd=folder, capture_output=True, text=True, check=True)
    return done.stdout.strip()


@pytest.fixture
def repository(tmp_path):
    folder = tmp_path / "project"
    folder.mkdir()
    git(folder, "init", "-q", "-b", "main")
    git(folder, "commit", "-q", "--allow-empty", "-m", "first")
    return folder


@pytest.mark.parametrize("change", [(), ("pack-refs", "--all"), ("checkout", "-q", "--detach")])
def test_version_contains_the_git_commit(repository, change):
    if change:
        git(repository, *change)
    assert commit_of(repository / ".git") == git(repository, "rev-parse", "HEAD")


def test_a_linked_work_tree_has_its_own_commit(repository):
    linked = repository.parent / "linked"
    git(repository, "worktree", "add", "-q", "-b", "other", str(linked))
    git(linked, "commit", "-q", "--allow-empty", "-m", "second")
    assert commit_of(linked / ".git") == git(linked, "rev-parse", "HEAD")
    assert commit_of(linked / ".git") != commit_of(repository / ".git")


def test_every_commit_has_a_higher_version_for_pip_and_for_dpkg(repository):
    seen = ["0.1.1223+g2a400aa", RELEASE, version_of(repository / ".git")]
    for _ in range(9):
        git(repository, "commit", "-q", "--allow-empty", "-m", "next")
        seen.append(version_of(repository / ".git"))
    assert seen[-1].startswith(f"{RELEASE}+10.g")
    for older, newer in pairwise(seen):
        assert Version(older) < Version(newer)
        subprocess.run(["dpkg", "--compare-versions", older, "lt", newer], check=True)


def test_shallow_clone_reports_its_commit_without_a_build_number(repository):
    git(repository, "commit", "-q", "--allow-empty", "-m", "second")
    git(repository.parent, "clone", "-q", "--depth=1", repository.as_uri(), "shallow")
    commit = git(repository, "rev-parse", "HEAD")
    assert version_of(repository.parent / "shallow" / ".git") == f"{RELEASE}+0.g{commit[:7]}"


def test_machine_without_git_reports_the_commit_without_a_build_number(repository, monkeypatch):
    commit = git(repository, "rev-parse", "HEAD")
    monkeypatch.setenv("PATH", str(repository))
    assert version_of(repository / ".git") == f"{RELEASE}+0.g{commit[:7]}"


def test_source_archive_reports_the_release(tmp_path):
    assert version_of(tmp_path / ".git") == RELEASE


def test_metrics_name_the_running_version_after_an_upgrade_has_replaced_the_files(cluster, tmp_path):
    package = tmp_path / "gossip"
    package.mkdir()
    for entry in (ROOT / "gossip").iterdir():
        if entry.name != "__pycache__":
            (package / entry.name).symlink_to(entry)
    (package / VERSION_FILE).write_text("1.0.0")
    host = f"{free_block()}.1"
    program = ("env", f"PYTHONPATH={tmp_path}", sys.executable, "-P", "-m", "gossip")
    cluster.start(program, "web-1", f"--http={host}:7380", host=host)
    eventually(lambda: accepts_connections(host, 7380))
    (package / VERSION_FILE).write_text("2.0.0")
    with urlopen(f"http://{host}:7380/metrics", TIMEOUT) as response:
        assert 'gossip_build_info{version="1.0.0"} 1' in response.read().decode().splitlines()


@pytest.mark.system
def test_a_wheel_and_its_metadata_hold_the_version(tmp_path):
    command = ["pip", "wheel", "-q", "--no-deps", "--wheel-dir", str(tmp_path), str(ROOT)]
    subprocess.run([sys.executable, "-m", *command], check=True, capture_output=True)
    (wheel,) = tmp_path.glob("*.whl")
    assert wheel.name == f"gossip_agent-{build()}-py3-none-any.whl"
    assert zipfile.ZipFile(wheel).read(f"gossip/{VERSION_FILE}").decode() == build()
