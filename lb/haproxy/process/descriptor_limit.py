"""Has HAProxy enough file descriptors for its `maxconn`? `haproxy -c` does not look; a start would fail."""

from pathlib import Path

from lb.haproxy.config.parser import sections

PER_CONNECTION = 2
"""One towards the client, one towards the server; HAProxy's own few are left out."""
_MAY_RAISE_LIMITS = 1 << 24  # CAP_SYS_RESOURCE


def find_missing_descriptors(content: bytes, process: int | str = "self") -> str:
    """Return why a HAProxy like `process` cannot start with `content`, "" if it can or that is unknown."""
    words = {
        line.words[0]: line.words[1:] for s in sections(content) if s.keyword == "global" for line in s.lines
    }
    maxconn = (words.get("maxconn") or ("",))[0]
    if not maxconn.isdecimal() or len(maxconn) > 18 or words.get("no") == ("strict-limits",):
        return ""
    needed, limit = PER_CONNECTION * int(maxconn), _limit(process)
    if limit is None or needed <= limit:
        return ""
    return (
        f"maxconn {maxconn} needs {needed} file descriptors, and its limit is {limit} (raise it: ulimit -n, "
        "LimitNOFILE= of systemd, --ulimit nofile= of a container; or lower maxconn)"
    )


def _limit(process: int | str) -> int | None:
    try:
        status = Path(f"/proc/{process}/status").read_text("utf-8", "replace")
        limits = Path(f"/proc/{process}/limits").read_text("utf-8", "replace")
        capabilities = int(status.partition("CapEff:")[2].split()[0], 16)
        if capabilities & _MAY_RAISE_LIMITS:
            return int(Path("/proc/sys/fs/nr_open").read_text())
        return int(limits.partition("Max open files")[2].split()[1])
    except (OSError, ValueError, IndexError):
        return None
