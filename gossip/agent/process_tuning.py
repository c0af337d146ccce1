"""Tunes the allocator and garbage collector of an agent that owns its process, mainly to return freed memory.

glibc allocates large buffers with mmap, but raises that threshold (up to 32 MB) whenever such a buffer is
freed. After that, the state that peers send, compressed or not, is allocated on the heap among small objects,
and the memory cannot be returned. An agent that was attacked once, or saw one large cluster, would stay at
its peak size. A fixed threshold prevents this.
"""

import ctypes
import gc
import linecache
import sys
from contextlib import suppress
from importlib import import_module

M_TRIM_THRESHOLD, M_MMAP_THRESHOLD, M_ARENA_MAX = -1, -3, -8
"""Parameters of glibc's mallopt (malloc.h)."""
LARGE_BYTES = 128 * 1024
"""Buffers of at least this size use mmap and are unmapped when freed. This is glibc's initial threshold."""
SWITCH_SECONDS = 0.001
"""Seconds that a thread encoding state may hold the GIL while a packet waits. Python's default is 0.005."""

NEVER = 2**30
"""A garbage collection threshold so high that the generation is never collected."""
USUAL_THRESHOLDS = gc.get_threshold()
"""The interpreter's default garbage collection thresholds."""

_is_own = False


def own_process() -> None:
    """Tune the process for a standalone agent. An embedded agent does not call this."""
    global _is_own  # the flag describes the whole process
    _is_own = True
    gc.freeze()  # otherwise every full collection would scan all imported modules
    gc.set_threshold(*USUAL_THRESHOLDS)
    return_large_buffers()
    sys.setswitchinterval(SWITCH_SECONDS)


def release_memory() -> None:
    """Return freed pages to the system, if the agent owns the process."""
    if _is_own:
        return_freed_pages()


def return_large_buffers() -> bool:
    """Make glibc return freed buffers of `LARGE_BYTES` or more to the system. Return False without glibc.

    This also makes all threads share one heap, which costs nothing because the GIL runs one at a time.
    """
    with suppress(OSError, AttributeError):
        mallopt = ctypes.CDLL(None).mallopt
        wanted = {M_ARENA_MAX: 1, M_MMAP_THRESHOLD: LARGE_BYTES, M_TRIM_THRESHOLD: LARGE_BYTES}
        return all(mallopt(parameter, value) for parameter, value in wanted.items())
    return False


def postpone_collections() -> None:
    """Suspend collections of the older generations until `own_process` is called.

    During startup they would take a twelfth of the time and find no garbage.
    """
    gc.set_threshold(USUAL_THRESHOLDS[0], NEVER, NEVER)


def import_trio() -> None:
    """Import Trio, and drop the source of generated methods that attrs caches for debuggers.

    Call this before importing the agent's own modules, so that they reuse the 150 kB that it frees.
    """
    import_module("trio")
    linecache.clearcache()


def return_freed_pages() -> bool:
    """Return unused heap pages to the system. Return False without glibc.

    Reading bytecode files leaves half a megabyte of such pages, at startup and again after the imports for
    the first IPC client. Two caches that can be rebuilt are cleared first: the importers' directory listings
    and the declared settings.
    """
    from gossip.settings.setting import settings_of  # must be imported after Trio; see `import_trio`

    sys.path_importer_cache.clear()
    settings_of.cache_clear()
    with suppress(OSError, AttributeError):
        return bool(ctypes.CDLL(None).malloc_trim(0))
    return False
