"""Opens the files and sockets that an agent needs, loads its keys, and creates its node.

If any step fails, the sockets that are already open are closed again.
"""

from collections.abc import Mapping
from contextlib import ExitStack
from pathlib import Path
from random import Random
from time import time
from typing import TYPE_CHECKING, NamedTuple

import trio
from msgspec.structs import replace

from gossip.agent.config.settings import AgentConfig
from gossip.agent.node.advertise import listens_on
from gossip.agent.node.driver import Driver
from gossip.agent.node.envelope import KEY_REMEDY, Envelope
from gossip.agent.node.interfaces import (
    UNSPECIFIED,
    address_of_interface,
    check_interface,
    default_interface,
    interface_addresses,
)
from gossip.agent.node.transport import Transport, open_transport
from gossip.agent.state.holds_file import holds_path, restore_tags
from gossip.agent.state.key_store import KeyStore
from gossip.agent.unchecked import with_own_container
from gossip.errors import ConfigError, GossipError, StartError
from gossip.serf.config import SerfConfig
from gossip.serf.node import LocalMember, SerfNode
from gossip.serf.saved_state import FIRST_START
from gossip.serf.tags import tags_fit
from gossip.serving.endpoint import HTTP_PORT, has_host, parse_listener, parse_seed
from gossip.serving.listener import (
    RpcListener,
    open_rpc_listener,
    open_tcp_listener,
    open_unix_listener,
)
from gossip.serving.resolve import resolve
from gossip.swim.config import SwimConfig
from gossip.swim.incarnation import first_incarnation
from gossip.system.addresses import guess_address, is_ipv6
from gossip.system.private_networks import is_private
from gossip.wire.address import Address, pack_address, pack_mapped_address
from gossip.wire.keyring import Keyring

if TYPE_CHECKING:
    from gossip.agent.flight_recorder import FlightRecorder
    from gossip.agent.state.snapshot import SnapshotFile


class AgentResources(NamedTuple):
    """The resources of an agent that has been opened but is not running yet."""

    driver: Driver
    flight_recorder: "FlightRecorder | None"
    rpc: RpcListener | None
    control: RpcListener | None
    http: RpcListener | None
    snapshot: "SnapshotFile | None"
    holds_path: Path | None = None


async def open_agent_parts(config: AgentConfig, environ: Mapping[str, str] = {}) -> AgentResources:
    """Open all files and sockets, and create the node.

    Under the systemd unit, `environ` names the file that holds the saved keyring. Without `environ`, as in
    an embedded agent, holds are not saved.

    Raises:
        ConfigError, StartError: a file or socket cannot be opened. Nothing is left open.
    """
    rpc = control = http = snapshot = None
    envelope = _envelope(config, KeyStore(config, environ).load())
    with ExitStack() as opened:
        if config.snapshot_path:
            from gossip.agent.state.snapshot import open_snapshot  # most agents have no snapshot

            path, rejoin = Path(config.snapshot_path), config.rejoin_after_leave
            snapshot = open_snapshot(path, config.node_name, rejoin=rejoin)
            opened.callback(snapshot.close)
        transport, local_member = await _open_gossip(config, envelope)
        opened.callback(transport.close)
        if config.rpc_endpoint:
            rpc = await open_rpc_listener(config.rpc_endpoint)
            opened.callback(rpc.close)
        if config.control:
            control = await open_unix_listener(Path(config.control), "control", "--control")
            opened.callback(control.close)
        if config.http:
            http = await open_tcp_listener(parse_listener(config.http, HTTP_PORT), "http", "--http")
            opened.callback(http.close)
        opened.pop_all()
    holds_file = holds_path(environ, config.node_name, str(transport.address)) if environ else None
    if holds_file is not None:
        local_member = _with_tags(local_member, restore_tags(holds_file, local_member.tags))
    local_member = _with_tags(local_member, with_own_container(local_member.tags))
    saved = snapshot.snapshot.saved if snapshot is not None else FIRST_START
    settings = serf_config(config, envelope.overhead)
    node = SerfNode(settings, local_member, rng=Random(), now=trio.current_time(), saved=saved)
    flight_recorder = None
    if config.record or config.control:
        from gossip.agent.flight_recorder import FlightRecorder  # most agents do not record

        flight_recorder = FlightRecorder(Path(config.record_dir))
        if config.record:
            node = flight_recorder.record(node)
    rpc_address = rpc.tcp_address if rpc is not None else None
    driver = Driver(node, transport, envelope, rpc_address, is_address_guessed=_is_guessed(config, transport))
    if flight_recorder is not None:
        driver.on_bug = flight_recorder.dump_after_bug
    if snapshot is not None:
        driver.observers.append(snapshot.observe)
    return AgentResources(driver, flight_recorder, rpc, control, http, snapshot, holds_file)


def _with_tags(member: LocalMember, tags: Mapping[str, str]) -> LocalMember:
    """Return `member` with `tags` that include its holds, so that it never announces a held service."""
    return replace(member, tags=tags) if tags_fit(tags) else member  # the configured tags may leave no room


def serf_config(config: AgentConfig, packet_overhead: int) -> SerfConfig:
    """Return the protocol parameters: the timing profile, combined with the individual settings.

    Args:
        config: The agent's settings.
        packet_overhead: Bytes that encryption and the cluster label add to a datagram.
    """
    swim: SwimConfig = getattr(SwimConfig, config.profile)()
    return SerfConfig(
        swim=replace(swim, packet_overhead=packet_overhead),
        broadcast_timeout=config.broadcast_timeout,
        reconnect_interval=config.reconnect_interval,
        reconnect_timeout=config.reconnect_timeout,
        tombstone_timeout=config.tombstone_timeout,
        disable_coordinates=config.disable_coordinates,
        user_event_size_limit=config.user_event_size_limit,
        skip_old_events=not config.replay_on_join,
        query_size_limit=config.query_size_limit,
        query_response_size_limit=config.query_response_size_limit,
    )


def _envelope(config: AgentConfig, keyring: Keyring | None) -> Envelope:
    return Envelope(
        # On a LAN, compressing with LZW takes longer than sending the extra bytes.
        compress=config.profile == "wan" and not config.disable_compression,
        keyring=keyring,
        label=config.label_bytes,
        check_label=not config.skip_inbound_label_check,
        allows_public_peers=config.allows_public_peers,
    )


async def bind_host(config: AgentConfig) -> str:
    """Return the IP address that the gossip sockets bind."""
    if config.interface:
        check_interface(config.interface)
    host = await _lookup("bind", config.bind_endpoint.host)
    return address_of_interface(interface_addresses(), config.interface, host) if config.interface else host


async def _open_gossip(config: AgentConfig, envelope: Envelope) -> tuple[Transport, LocalMember]:
    """Open the gossip sockets and choose the address to advertise."""
    host = await bind_host(config)
    transport = open_transport(host, config.bind_endpoint.port, dual_stack=_asks_for_ipv6(config))
    try:
        advertised = await advertised_address(config, transport)
        if not envelope.admits_public:
            check_private_address(config, transport, advertised)
    except GossipError:
        transport.close()
        raise
    pack = pack_mapped_address if _is_guessed(config, transport) else pack_address
    return transport, LocalMember(
        config.node_name,
        pack(advertised.host),
        advertised.port,
        config.tags,
        config.protocol,
        first_incarnation(time()),
    )


def _asks_for_ipv6(config: AgentConfig) -> bool:
    """Return whether to listen on IPv6 too. An explicit 0.0.0.0 needs an IPv6 address in another setting."""
    hosts = [parse_seed(seed, 0).host for seed in (*config.start_join, *config.retry_join)]
    if (advertise := config.advertise_endpoint) is not None:
        hosts.append(advertise.host)
    return not has_host(config.bind) or any(map(is_ipv6, hosts))


def _is_guessed(config: AgentConfig, transport: Transport) -> bool:
    return not config.advertise and transport.address.host in UNSPECIFIED


def check_private_address(config: AgentConfig, transport: Transport, advertised: Address) -> None:
    """Check the `advertised` address of an agent without a key. Peers without a key ignore a public address.

    Raises:
        ConfigError: the settings name a public address.
    """
    # A join may still replace a guessed address, and an agent without peers needs no address.
    if not is_private(advertised.host) and not _is_guessed(config, transport):
        raise ConfigError(
            f"cannot advertise the public address {advertised.host} without a key: "
            f"use a private address, or {KEY_REMEDY}"
        )


async def advertised_address(config: AgentConfig, transport: Transport) -> Address:
    """Return the address to advertise to peers for the sockets of `transport`."""
    bound = transport.address
    if (advertise := config.advertise_endpoint) is not None:
        host = await _lookup("advertise", advertise.host)
        if host in UNSPECIFIED:
            raise ConfigError(f"cannot advertise {host}: peers could not reach it (see --advertise)")
        return Address(host, advertise.port or bound.port)
    if bound.host in UNSPECIFIED:
        ipv6 = is_ipv6(bound.host)
        reachable = [row for row in interface_addresses() if listens_on(transport.bound.host, row[1])]
        host = guess_address(reachable, ipv6=ipv6, default=default_interface(ipv6=ipv6))
        return Address(host, bound.port)
    return bound


async def _lookup(key: str, host: str) -> str:
    try:
        return (await resolve(host, 0))[0].host
    except OSError as error:
        raise StartError(f"cannot use {key} address {host}: {error}") from None
