"""Lists this host's IP addresses, so that HAProxy's own listeners are not accepted as servers.

The addresses are read from /proc/net/fib_trie (IPv4, the entries marked ``host LOCAL``) and
/proc/net/if_inet6 (IPv6). This needs no privileges and no external program. Loopback addresses are omitted,
because all of 127.0.0.0/8 is local anyway.
"""

import re
from ipaddress import IPv6Address, ip_address
from pathlib import Path

from gossip.system.kernel_files import read_file

FIB_TRIE = Path("/proc/net/fib_trie")
IF_INET6 = Path("/proc/net/if_inet6")
MAX_BYTES = 4 * 1024 * 1024
_LOCAL = re.compile(r"\|-- ([0-9.]+)\n\s+/32 host LOCAL")


def local_addresses() -> frozenset[str]:
    """Return this host's addresses in canonical form. The set is empty if /proc is unavailable."""
    ipv4 = _LOCAL.findall(read_file(FIB_TRIE, MAX_BYTES))
    rows = read_file(IF_INET6, MAX_BYTES).splitlines()
    ipv6 = (str(IPv6Address(int(row.split()[0], 16))) for row in rows if row)
    return frozenset(text for text in (*ipv4, *ipv6) if not ip_address(text).is_loopback)
