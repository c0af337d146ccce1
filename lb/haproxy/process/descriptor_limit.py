"""Checks that HAProxy's file descriptor limit is high enough for its ``maxconn``.

``haproxy -c`` does not check the limit, but HAProxy fails to start if the limit is too low.
"""

from pathlib import Path

from lb.haproxy.config.maxconn import DESCRIPTORS_PER_CONNECTION
from lb.haproxy.config.parser import global_lines, sections

_MAY_RAISE_LIMITS = 1 << 24  # CAP_SYS_RESOURCE


def check_descriptor_limit(content: bytes, process: int | str = "self") -> str:
    """Return why an HAProxy with the limits of `process` cannot start with `content`.

    Return "" if the limit is high enough or cannot be determined.
    """
    global_settings = {line.words[0]: line.words[1:] for line in global_lines(sections(content))}
    maxconn = (global_settings.get("maxconn") or ("",))[0]
    if not maxconn.isdecimal() or len(maxconn) > 18 or global_settings.get("no") == ("strict-limits",):
        return ""
    needed, limit = DESCRIPTORS_PER_CONNECTION * int(maxconn), _max_descriptors(process)
    if limit is None or needed <= limit:
        return ""
    return (
        f"maxconn {maxconn} needs {needed} file descriptors, and its limit is {limit} (raise it: ulimit -n, "
        "LimitNOFILE= of systemd, --ulimit nofile= of a container; or lower maxconn)"
    )


def _max_descriptors(process: int | str) -> int | None:
    """Return the highest descriptor limit that `process` can set for itself, or None if it is unknown."""
    try:
        status = Path(f"/proc/{process}/status").read_text("utf-8", "replace")
        limits = Path(f"/proc/{process}/limits").read_text("utf-8", "replace")
        capabilities = int(status.partition("CapEff:")[2].split()[0], 16)
        if capabilities & _MAY_RAISE_LIMITS:
            return int(Path("/proc/sys/fs/nr_open").read_text())
        return int(limits.partition("Max open files")[2].split()[1])
    except (OSError, ValueError, IndexError):
        return None
