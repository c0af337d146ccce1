"""Gathers the notes of ``gossip status`` and ``gossip doctor``, which change no severity or exit code.

The load balancers send their own notes, and the addresses of this host to which they cannot connect. Only the
host can tell why, from its listeners.
"""

from collections.abc import Sequence
from ipaddress import IPv4Address, IPv6Address

import trio

from gossip.agent.node.interfaces import source_towards
from gossip.agent.queries import QueryRouter
from gossip.agent.tasks.reload import Reloader
from gossip.drain.health_query import HOST_HEALTH, NOTES, HostNotes, decode_notes
from gossip.drain.protocol import TAG
from gossip.errors import LocalProtocolError
from gossip.serf.members import MemberStatus
from gossip.serf.node import SerfNode
from gossip.serf.queries import QueryRequest
from gossip.system.tcp_listeners import all_listeners, unaccepted_connections
from gossip.text.host_port import host_port
from gossip.text.phrases import listed
from gossip.wire.address import Address

QUERY_TIMEOUT = 2.0
MAX_SHOWN_PORTS = 8

Listener = tuple[IPv4Address | IPv6Address, int]


async def host_notes(node: SerfNode, queries: QueryRouter, reloader: Reloader | None) -> tuple[str, ...]:
    """Return the notes about this host, followed by those of the load balancers."""
    reports = await _query_balancers(node, queries)
    own = node.notable_members()[0].address
    notes = [await reloader.unapplied_edit()] if reloader else []
    if source_towards(own) == own.host:  # behind NAT, the local listeners prove nothing
        listeners = [(address, port) for address, port, _ in await trio.to_thread.run_sync(all_listeners)]
        unconnected = {port: name for name, report in reports.items() for port in report.unconnected_ports}
        for port, name in sorted(unconnected.items()):
            unaccepted = await trio.to_thread.run_sync(unaccepted_connections, port)
            notes.append(listener_note(own, port, name, listeners, unaccepted))
    sources = {text: name for name, report in reports.items() for text in report.texts}
    notes += [f"at {name}, {text}" for text, name in sources.items() if text not in notes]
    return tuple(filter(None, notes))


def listener_note(
    agent: Address, port: int, balancer: str, listeners: Sequence[Listener], unaccepted: int = 0
) -> str:
    """Return why `balancer` cannot connect to `port` on the host of `agent`, which has these `listeners`.

    `unaccepted` is the number of connections to `port` that wait for the application.
    """
    failure = f"{balancer} cannot connect to {host_port(agent.host, port)}"
    at_port = [address for address, number in listeners if number == port]
    if accepting := [address for address in at_port if _accepts_for(address, agent.host)]:
        if unaccepted:
            return (
                f"{failure}, because the application does not accept its connections ({unaccepted} wait); "
                "the application is hung, suspended or overloaded: restart it"
            )
        causes = [f"a firewall may block TCP port {port} from {balancer}"]
        if ":" not in agent.host and all(address.version == 6 for address in accepting):
            causes.insert(0, "the listener may accept only IPv6 (try 0.0.0.0)")
        causes.append("if the port is a container's, the application in it may listen only on 127.0.0.1")
        listener = host_port(str(accepting[0]), port)
        return f"{failure}, although a process listens on {listener}; {'; '.join(causes)}"
    if at_port:
        return (
            f"{failure}, because the application listens only on {host_port(str(at_port[0]), port)}; "
            f"make the application listen on {agent.host}, or on all addresses"
        )
    others = sorted({number for address, number in listeners if not address.is_loopback} - {agent.port})
    shown = listed([str(number) for number in others], MAX_SHOWN_PORTS) or "none"
    return (
        f"{failure}, and nothing listens on that port (other open ports: {shown}); "
        "start the application, or correct the port of the service"
    )


def _accepts_for(address: IPv4Address | IPv6Address, host: str) -> bool:
    if address.is_unspecified:
        return address.version == 6 or ":" not in host
    return str(address) == host


async def _query_balancers(node: SerfNode, queries: QueryRouter) -> dict[str, HostNotes]:
    count = sum(TAG in each.tags and each.status is MemberStatus.ALIVE for each in node.notable_members())
    if not count:
        return {}
    request = QueryRequest(
        name=HOST_HEALTH, payload=NOTES, tags={TAG: ".+"}, wants_acks=False, timeout=QUERY_TIMEOUT
    )
    try:
        return {each.origin: decode_notes(each.payload) for each in await queries.collect(request, count)}
    except LocalProtocolError:  # too many queries are running
        return {}
