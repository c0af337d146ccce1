"""Finds out on which ports HAProxy could also listen for IPv6 clients.

The kernel's list of listening sockets is read instead of binding a port. gossip-lb may lack the right to bind
port 80, and could not tell HAProxy's own listener from that of another program.
"""

import socket
from collections.abc import Collection, Iterable

from gossip.errors import os_reason
from gossip.system.tcp_listeners import all_listeners
from lb.haproxy.config.bind import Listener, listeners


def why_no_ipv6(ports: Iterable[int], configured: Collection[Listener]) -> dict[int, str]:
    """Return the `ports` on which HAProxy cannot listen for IPv6, each with the reason.

    `configured` are the listeners of the existing haproxy.cfg.
    """
    try:
        socket.socket(socket.AF_INET6).close()
    except OSError as error:
        return dict.fromkeys(ports, f"this host has no IPv6 ({os_reason(error)})")
    listening = all_listeners()
    taken, taken_ipv4 = ({port for host, port, _ in listening if host.version == v} for v in (6, 4))
    # HAProxy runs only if it has bound all its addresses. So a configured IPv6 port counts as HAProxy's own,
    # unless the configuration also has that port for IPv4, and nothing listens there.
    unbound = {each.port for each in configured if ":" not in each.host} - taken_ipv4
    own = ipv6_ports(configured) - unbound
    return {port: "another program listens there" for port in ports if port in taken - own}


def has_unusable_ipv6(content: bytes) -> bool:
    """Return whether HAProxy cannot start with `content`, because an IPv6 port has become unavailable."""
    configured = listeners(content)
    return bool(why_no_ipv6(ipv6_ports(configured), configured))


def ipv6_ports(addresses: Iterable[Listener]) -> set[int]:
    """Return the ports of the IPv6 `addresses`."""
    return {listener.port for listener in addresses if ":" in listener.host}
