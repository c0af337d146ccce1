"""The networks that the internet does not route. A listener without a secret serves only these. Pure."""

from functools import lru_cache
from ipaddress import IPv6Address, ip_address, ip_network

# `ipaddress.is_global` would also count the documentation networks as private.
PRIVATE_NETWORKS = (
    ip_network("127.0.0.0/8"),
    ip_network("10.0.0.0/8"),
    ip_network("172.16.0.0/12"),
    ip_network("192.168.0.0/16"),
    ip_network("100.64.0.0/10"),  # carrier-grade NAT, and VPNs such as Tailscale
    ip_network("169.254.0.0/16"),
    ip_network("::1/128"),
    ip_network("fc00::/7"),
    ip_network("fe80::/10"),
)

MAX_CACHED_HOSTS = 4096
"""How many results `is_private` keeps. An agent asks for each packet, and parsing an address is slow."""


@lru_cache(maxsize=MAX_CACHED_HOSTS)
def is_private(host: str) -> bool:
    """Return whether the IP address `host` is in a private network. Raise `ValueError` for a name."""
    ip = ip_address(host)
    if isinstance(ip, IPv6Address) and ip.ipv4_mapped:
        ip = ip.ipv4_mapped
    return any(ip in network for network in PRIVATE_NETWORKS)
