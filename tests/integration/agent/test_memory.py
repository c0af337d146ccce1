"""Freed memory is returned to the system."""

import platform
import subprocess
import sys

import pytest

from gossip.agent.process_tuning import LARGE_BYTES, return_freed_pages, return_large_buffers


def resident_bytes():
    with open("/proc/self/statm") as file:  # noqa: PTH123 - no file of ours
        return int(file.read().split()[1]) * 4096


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="THERE IS NO GLIBC: nothing to set")
def test_freed_buffer_is_returned_despite_later_small_allocations():
    assert return_large_buffers()
    before = resident_bytes()
    buffers, small = [], []
    for _ in range(4):
        buffers.append(bytearray(200 * LARGE_BYTES))
        small.append(bytes(2000))
    assert resident_bytes() > before + 700 * LARGE_BYTES
    buffers.clear()
    assert resident_bytes() < before + 100 * LARGE_BYTES


@pytest.mark.skipif(platform.libc_ver()[0] != "glibc", reason="THERE IS NO GLIBC: nothing to return")
def test_freed_pages_are_returned_despite_live_neighbors():
    objects = [bytes(8192) for _ in range(4000)]
    before = resident_bytes()
    del objects[:-1]  # the last one keeps the heap from shrinking by itself
    assert return_freed_pages()
    assert resident_bytes() < before - 2000 * 8192


def test_garbage_collection_runs_normally_but_skips_modules():
    probe = (
        "import gc; usual = gc.get_threshold()\n"
        "from gossip.agent.process_tuning import own_process, postpone_collections\n"
        "import trio; postpone_collections(); own_process()\n"
        "print(gc.get_threshold() == usual, gc.get_freeze_count() > 10_000)"
    )
    done = subprocess.run(
        [sys.executable, "-c", probe], capture_output=True, text=True, timeout=30, check=True
    )
    assert done.stdout.split() == ["True", "True"]
