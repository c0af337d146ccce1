"""Asks the kernel where a process listens."""

from contextlib import suppress
from ipaddress import ip_address
from pathlib import Path


def listening(pid: int) -> set[tuple[str, int]]:
    """Return the addresses that a process listens on, according to the kernel."""
    links = []
    for entry in Path(f"/proc/{pid}/fd").iterdir():
        with suppress(FileNotFoundError):  # a process that is still starting may close a descriptor
            links.append(str(entry.readlink()))
    found = set()
    for table in Path(f"/proc/{pid}/net").glob("tcp*"):  # a kernel without IPv6 has no tcp6
        for line in table.read_text().splitlines()[1:]:
            words = line.split()
            if words[3] == "0A" and f"socket:[{words[9]}]" in links:
                host, port = words[1].split(":")
                raw = b"".join(bytes.fromhex(host[at : at + 8])[::-1] for at in range(0, len(host), 8))
                address = ip_address(raw)
                found.add((str(getattr(address, "ipv4_mapped", None) or address), int(port, 16)))
    return found
