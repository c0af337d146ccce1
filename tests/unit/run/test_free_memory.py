"""The free memory of a container, from the files of both versions of control groups."""

import pytest

from gossip.run.free_memory import UNLIMITED, free_memory

VERSION_1 = {"memory.stat": "cache 400\nrss 500\nshmem 30\nhierarchical_memory_limit 1000\ntotal_rss 500\n"}
VERSION_2 = {"memory.stat": "anon 500\nfile 400\nshmem 30\n", "memory.max": "1000\n"}


@pytest.mark.parametrize(
    ("groups", "directory", "files", "free"),
    [
        ("5:cpu:/other\n4:memory:/docker/1f\n", "memory", VERSION_1, 470),
        ("0::/\n", "", VERSION_2, 470),
        ("0::/system.slice/a:b.service\n", "system.slice/a:b.service", VERSION_2, 470),
        ("0::/\n", "", VERSION_2 | {"memory.max": "max\n"}, 2048),
    ],
    ids=["container-v1", "container-v2", "systemd-unit", "no-limit"],
)
def test_free_memory_is_the_least_of_the_group_and_the_host(tmp_path, groups, directory, files, free):
    (tmp_path / "proc/self").mkdir(parents=True)
    (tmp_path / "proc/self/cgroup").write_text(groups)
    (tmp_path / "proc/meminfo").write_text("MemFree:  1 kB\nMemAvailable:  2 kB\n\nOther: unknown\n")
    group = tmp_path / "sys/fs/cgroup" / directory
    group.mkdir(parents=True)
    for name, text in files.items():
        (group / name).write_text(text)
    assert free_memory(str(tmp_path)) == free


def test_memory_is_unlimited_without_the_kernels_files(tmp_path):
    assert free_memory(str(tmp_path)) == UNLIMITED
