"""Names the network layouts in which a cluster cannot work. Pure.

The evidence comes from normal operation, so ``gossip ready`` and the status can show a fault without sending
anything. Each finding's `seen` text names the cause on its own, because the status omits the remedy.
"""

from collections.abc import Sequence

from msgspec import Struct

from gossip.ipc.doctor_bodies import DoctorFinding
from gossip.text.phrases import listed
from gossip.text.shell import command_line, operands
from gossip.wire.address import Address

ERROR, WARNING = "error", "warning"
UDP = "udp"
"""The check for lost datagrams without a known cause."""
MIN_RETURNS = 2
"""How often a member that never responds must have returned before it counts as flapping."""
MAX_LISTED_ADDRESSES = 3
ONE_NETWORK = (
    "put all members into one network (across hosts: an overlay, or the host's network), "
    "or give them --advertise with an address that all members reach"
)


class Link(Struct, frozen=True, kw_only=True):
    """Recent evidence about the path from the agent `observer` to a `peer` that does not ack UDP pings."""

    observer: str
    observer_address: Address
    peer: str
    peer_address: Address
    is_tcp_only: bool = False
    """Whether the peer keeps acking over TCP. Otherwise it has never acked at its address."""
    returns: int = 0
    """How often the peer has refuted a suspicion or has rejoined."""
    source: Address | None = None
    """Where the peer's datagrams come from, if that is not its address."""
    other_local_host: str | None = None
    """The observer's address on the route to the peer, if it advertises another of its own addresses."""
    was_observer_reached: bool = True
    """Whether any member has ever reached the observer, over UDP or TCP."""


def link_fault(link: Link) -> DoctorFinding | None:
    """Return why `link` does not work, or None if the peer may simply be down."""
    if link.is_tcp_only:
        return _lost_acks(link)
    seen = (
        f"{link.peer} is running, but {link.observer} cannot reach its advertised address {link.peer_address}"
    )
    if link.source is not None and link.source.host != link.peer_address.host:
        seen += (
            f": it sends from {link.source.host}, so it is in two networks, or behind a bridge network's NAT"
        )
    elif link.returns >= MIN_RETURNS:
        seen += ": they are in separate networks, such as the bridge networks of two hosts"
    else:
        return None
    return DoctorFinding(ERROR, "address", link.peer, "", seen, ONE_NETWORK)


def _lost_acks(link: Link) -> DoctorFinding:
    observer, peer = link.observer, link.peer
    if link.source is not None and link.source.host == link.peer_address.host:
        seen = (
            f"a stale NAT entry diverts the datagrams for {peer}: "
            f"it advertises {link.peer_address}, but sends from port {link.source.port}"
        )
        return DoctorFinding(ERROR, "nat", peer, "", seen, nat_remedy(peer, link.peer_address.port))
    if link.other_local_host is not None:
        seen = (
            f"{observer} is in two networks: it reaches {peer} from {link.other_local_host}, "
            f"but no response arrives at its advertised address {link.observer_address}"
        )
        return DoctorFinding(ERROR, "address", peer, "", seen, ONE_NETWORK)
    if not link.was_observer_reached:
        seen = (
            f"nothing has ever arrived at {link.observer_address}, which {observer} advertises: "
            "it is in a bridge network that other hosts cannot reach, or behind a firewall"
        )
        return DoctorFinding(ERROR, "address", peer, f"peers -> {observer}", seen, ONE_NETWORK)
    seen = f"{peer} responds to {observer} only over TCP: a stale NAT entry or a firewall drops UDP"
    return DoctorFinding(ERROR, UDP, peer, "", seen, "run 'gossip doctor' on both members")


def nat_remedy(member: str, port: int) -> str:
    """Return how to delete the NAT entries that an earlier container has left on the host of `member`."""
    command = command_line("conntrack", "-D", "-p", "udp", "--dport", port)
    return f"run '{command}' on the host of {member}"


def explain_command(member: str) -> str:
    """Return the command that shows why `member` was suspected."""
    return command_line("gossip", "explain", *operands(member))


def silent_seed(observer: str, seed: str, addresses: Sequence[Address]) -> DoctorFinding:
    """Return the finding for those `addresses` of `seed` that neither accept nor refuse connections."""
    where = listed(sorted(map(str, addresses)), MAX_LISTED_ADDRESSES)
    seen = f"the seed {seed} does not respond to {observer} at {where}: a host is down or cut off"
    remedy = (
        "if the host is up, check the routes and firewalls between the hosts "
        "(a Docker overlay needs UDP port 4789, and ESP if it is encrypted)"
    )
    return DoctorFinding(WARNING, "seed", "", "", seen, remedy)


def unresolved_seed(observer: str, seed: str) -> DoctorFinding:
    """Return the finding for a `seed` without addresses, at an agent that has no peer."""
    seen = f"{observer} is alone, and its seed {seed} resolves to no address"
    remedy = "give a running member that DNS name or network alias, or correct --retry-join"
    return DoctorFinding(WARNING, "seed", "", "", seen, remedy)


def failed_join(observer: str, seed: str, error: str) -> DoctorFinding:
    """Return the finding for an agent without peers, whose last contact with `seed` ended in `error`."""
    seen = f"{observer} is alone, and cannot join its seed {seed}: {error}"
    remedy = "check that the seed's agent runs with the same key and label, then the firewalls and the MTU"
    return DoctorFinding(WARNING, "seed", "", "", seen, remedy)


def key_mismatch(observer: str, peer: str) -> DoctorFinding:
    """Return the finding for a `peer` whose messages cannot be decrypted, which a label can cause too."""
    seen = f"{observer} rejects {peer}: the encryption key or the label differs"
    remedy = (
        f"give {peer} and {observer} the same key (--encrypt-file or --keyring-file) and label: "
        "compare the key= values that both agents log at startup"
    )
    return DoctorFinding(ERROR, "key", peer, f"{peer} -> {observer}", seen, remedy)


def name_conflict(name: str, owner: Address, claimant: Address) -> DoctorFinding:
    """Return the finding for two agents with one `name`."""
    seen = f"two agents use the name {name}: {owner} and {claimant}"
    return DoctorFinding(ERROR, "name", name, "", seen, "give one of them a different name (--node)")
