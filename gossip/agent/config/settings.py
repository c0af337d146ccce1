"""The agent's settings, each declared with its type, default, flag, limits and help text.

Keys and flags use Serf's names where Serf has the setting (docs/protocol 8.1, 8.2).
`gossip.agent.config.sources` loads the settings, and `gossip.agent.config.cross_checks` validates them as a
whole.
"""

# The default of a field is a plain value, while a type checker sees a descriptor (see `_Field`).
# mypy: disable-error-code="assignment"

from collections.abc import Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Annotated

from msgspec import Struct

from gossip.agent.config.service_spec import parse_services
from gossip.agent.config.validators import (
    NO_KEY,
    address_text,
    auth_text,
    cluster_text,
    engine_text,
    key_text,
    label_text,
    listener_text,
    normal_level,
    rpc_text,
    seed_text,
)
from gossip.serving.endpoint import (
    GOSSIP_PORT,
    Endpoint,
    Seed,
    parse_endpoint,
    parse_listener,
    parse_rpc_address,
    parse_seed,
)
from gossip.settings.duration import Seconds
from gossip.settings.setting import Serf, Setting, Words
from gossip.wire.keyring import decode_key

# The types of the settings that a program may give in more than one form. At run time, each name is the type
# of the validated value. For a type checker, it is a descriptor: the constructor of `AgentConfig` accepts all
# documented forms, and reading the field gives the validated type.
if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence
    from os import PathLike
    from typing import Generic, TypeVar

    Validated = TypeVar("Validated")
    Given = TypeVar("Given")

    class _Field(Generic[Validated, Given]):
        def __get__(self, instance: object, owner: type) -> Validated: ...
        def __set__(self, instance: object, value: Given) -> None: ...

    TextList = _Field[tuple[str, ...], str | Sequence[str]]
    TextTable = _Field[dict[str, str], Mapping[str, str | int] | Sequence[str]]
    Duration = _Field[Seconds, float | str]
    FilePath = _Field[str, str | PathLike[str]]
else:
    TextList = tuple[str, ...]
    TextTable = dict[str, str]
    Duration = Seconds
    FilePath = str

PROFILES = ("lan", "wan", "local")
PROTOCOL, OLDEST_PROTOCOL = 5, 3
"""The newest and oldest Serf protocol versions that the agent can advertise. Version 2 has no tags."""
MAX_USER_EVENT_BYTES = 9 * 1024
"""The highest user event size limit that Serf allows."""
MAX_DATAGRAM_BYTES = 60_000
"""Upper bound for the query size limits, because a query or a response must fit into one datagram."""
LEAVE_TIMEOUT = 7.5
"""Default seconds for a leave. Docker kills a container after ten, and the application needs some of them."""
LOG_FORMATS = ("logfmt", "json")
LOG_LEVELS = ("TRACE", "DEBUG", "INFO", "WARN", "ERR")


class AgentConfig(Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """An agent's settings. Times are in seconds. The values are validated when the agent starts."""

    node_name: Annotated[
        str,
        Setting(
            "Name of this agent. It must be unique in the cluster.",
            "--node",
            "NAME",
            Serf.FLAG,
            default="the hostname",
        ),
    ] = ""
    validate_node_names: Annotated[
        bool,
        Setting(
            "Allow only letters, digits, dots and dashes in this agent's name.",
            serf=Serf.KEY,
            flag="--validate-node-names",
        ),
    ] = False
    bind: Annotated[
        str,
        Setting(
            "Address to listen on for gossip, over both TCP and UDP. Without a host: all IPv4 and IPv6 "
            "addresses.",
            "--bind",
            "HOST[:PORT]",
            Serf.FLAG,
            refine=listener_text,
        ),
    ] = f":{GOSSIP_PORT}"
    advertise: Annotated[
        str,
        Setting(
            "Address that other members use to reach this agent. The default port is 7946.",
            "--advertise",
            "HOST[:PORT]",
            Serf.FLAG,
            default="--bind",
            refine=address_text,
        ),
    ] = ""
    interface: Annotated[
        str,
        Setting("Listen for gossip on the address of this network interface.", "--iface", "NAME", Serf.FLAG),
    ] = ""
    tags: Annotated[
        TextTable,
        Setting(
            "Set a tag on this agent. All members can read it.",
            "--tag",
            "KEY=VALUE",
            Serf.FLAG,
            adds=True,
            is_live=True,
        ),
    ] = {}
    services: Annotated[
        TextTable,
        Setting(
            "Advertise a service for the backend NAME (tag svc.NAME). "
            "Append a weight or a share if needed: web=8001@5%.",
            "--service",
            "NAME=[IP:]PORT",
            adds=True,
            is_live=True,
            allows_setting_names=True,
            parse=parse_services,
        ),
    ] = {}
    docker: Annotated[
        bool,
        Setting("Advertise this host's containers that have the Docker label gossip.service.", "--docker"),
    ] = False
    docker_socket: Annotated[
        FilePath,
        Setting(
            "Path of the Docker or Podman API socket.",
            "--docker-socket",
            "PATH",
            default="DOCKER_HOST, or Docker's or Podman's socket",
            refine=engine_text,
        ),
    ] = ""
    docker_network: Annotated[
        str,
        Setting(
            "Docker network on which load balancers reach containers. A container's gossip.network "
            "label overrides it.",
            "--docker-network",
            "NAME",
            default="none: published ports",
        ),
    ] = ""
    tags_file: Annotated[
        FilePath,
        Setting(
            "Load the tags from FILE, and save tag changes to it. Cannot be combined with --tag.",
            "--tags-file",
            "FILE",
            Serf.FLAG,
        ),
    ] = ""
    role: Annotated[str, Setting("Deprecated: use --tag role=ROLE.", "--role", "ROLE", Serf.FLAG)] = ""
    encrypt_key: Annotated[
        str,
        Setting(
            "Encrypt gossip with this key from 'gossip keygen'. "
            "The key 'none' accepts public peers without encryption.",
            "--encrypt",
            "KEY",
            Serf.FLAG,
            is_secret=True,
            refine=key_text,
        ),
    ] = ""
    encrypt_file: Annotated[
        FilePath,
        Setting(
            "Read the encryption key, or 'none', from FILE. 'gossip keys' saves key changes to it.",
            flag="--encrypt-file",
            metavar="FILE",
        ),
    ] = ""
    keyring_file: Annotated[
        FilePath,
        Setting(
            "Read the encryption keys from FILE, in Serf's keyring format, and save key changes to it.",
            "--keyring-file",
            "FILE",
            Serf.FLAG,
        ),
    ] = ""
    label: Annotated[
        str,
        Setting(
            "Cluster label to add to every packet. Packets with a different label or no label are dropped.",
            "--label",
            "LABEL",
            default="none",
            refine=label_text,
        ),
    ] = ""
    skip_inbound_label_check: Annotated[
        bool,
        Setting(
            "Accept only packets without a cluster label. Use this behind a proxy that checks and "
            "removes the label.",
            "--skip-inbound-label-check",
            off_flag="--check-inbound-label",
        ),
    ] = False
    profile: Annotated[
        str,
        Setting("Timing profile: lan, wan or local.", "--profile", "PROFILE", Serf.FLAG, choices=PROFILES),
    ] = "lan"
    disable_compression: Annotated[
        bool,
        Setting(
            "Turn off compression in the wan profile. The other profiles never compress.",
            "--disable-compression",
            serf=Serf.FLAG,
            off_flag="--enable-compression",
            serf_opposite="enable_compression",
        ),
    ] = False
    disable_coordinates: Annotated[
        bool,
        Setting(
            "Do not compute or share network coordinates (round-trip time estimates).",
            flag="--disable-coordinates",
            serf=Serf.KEY,
        ),
    ] = False
    protocol: Annotated[
        int,
        Setting(
            "Serf protocol version to advertise.",
            "--protocol",
            "N",
            Serf.FLAG,
            at_least=OLDEST_PROTOCOL,
            at_most=PROTOCOL,
        ),
    ] = PROTOCOL
    user_event_size_limit: Annotated[
        int,
        Setting(
            "Maximum size of a user event, in bytes.",
            "--user-event-size-limit",
            "BYTES",
            Serf.KEY,
            at_least=1,
            at_most=MAX_USER_EVENT_BYTES,
        ),
    ] = 512
    query_size_limit: Annotated[
        int,
        Setting(
            "Maximum size of a query, in bytes.",
            "--query-size-limit",
            "BYTES",
            Serf.KEY,
            at_least=1,
            at_most=MAX_DATAGRAM_BYTES,
        ),
    ] = 1024
    query_response_size_limit: Annotated[
        int,
        Setting(
            "Maximum size of a query response, in bytes.",
            "--query-response-size-limit",
            "BYTES",
            Serf.KEY,
            at_least=1,
            at_most=MAX_DATAGRAM_BYTES,
        ),
    ] = 1024
    disable_name_resolution: Annotated[
        bool,
        Setting(
            "If another agent uses this agent's name, keep running instead of letting the members "
            "vote on which agent must stop.",
            "--disable-name-resolution",
            off_flag="--enable-name-resolution",
            serf=Serf.KEY,
        ),
    ] = False
    start_join: Annotated[
        TextList,
        Setting(
            "Address of a member to join at startup. The agent exits if none of these members responds.",
            "--join",
            "SEED",
            Serf.FLAG,
            adds=True,
            refine=seed_text,
        ),
    ] = ()
    replay_on_join: Annotated[
        bool,
        Setting(
            "Also deliver the user events that were sent before this agent joined.",
            "--replay",
            serf=Serf.FLAG,
        ),
    ] = False
    discover: Annotated[
        str,
        Setting(
            "Use multicast DNS to find and join other agents that have the same CLUSTER name.",
            "--discover",
            "CLUSTER",
            Serf.FLAG,
            refine=cluster_text,
        ),
    ] = ""
    mdns_interface: Annotated[
        str,
        Setting(
            "Network interface to use for multicast DNS.",
            "--mdns-iface",
            "NAME",
            Serf.FLAG,
            default="--iface",
            serf_name="mdns.interface",
        ),
    ] = ""
    mdns_disable_ipv4: Annotated[
        bool,
        Setting(
            "Do not use IPv4 for multicast DNS.",
            "--mdns-disable-ipv4",
            serf=Serf.FLAG,
            serf_name="mdns.disable_ipv4",
        ),
    ] = False
    mdns_disable_ipv6: Annotated[
        bool,
        Setting(
            "Do not use IPv6 for multicast DNS.",
            "--mdns-disable-ipv6",
            serf=Serf.FLAG,
            serf_name="mdns.disable_ipv6",
        ),
    ] = False
    retry_join: Annotated[
        TextList,
        Setting(
            "Address of a member to join, retrying until it responds. The default port is the --bind port.",
            "--retry-join",
            "SEED",
            Serf.FLAG,
            adds=True,
            refine=seed_text,
        ),
    ] = ()
    retry_interval: Annotated[
        Duration,
        Setting(
            "Time between --retry-join attempts.",
            "--retry-interval",
            "DURATION",
            Serf.FLAG,
            at_least=1,
        ),
    ] = Seconds(30)
    retry_max_attempts: Annotated[
        int,
        Setting(
            "Exit after this many failed --retry-join attempts. 0 means no limit.",
            "--retry-max",
            "N",
            Serf.FLAG,
            at_least=0,
        ),
    ] = 0
    broadcast_timeout: Annotated[
        Duration,
        Setting(
            "How long to wait for a broadcast to propagate.",
            "--broadcast-timeout",
            "DURATION",
            Serf.FLAG,
            at_least=1,
        ),
    ] = Seconds(5)
    snapshot_path: Annotated[
        FilePath,
        Setting(
            "Save the known members and Lamport clocks in FILE, so that the agent rejoins after a restart.",
            "--snapshot",
            "FILE",
            Serf.FLAG,
        ),
    ] = ""
    rejoin_after_leave: Annotated[
        bool, Setting("Rejoin from the snapshot even after a graceful leave.", "--rejoin", serf=Serf.FLAG)
    ] = False
    leave_on_terminate: Annotated[
        bool, Setting("Leave gracefully on SIGTERM.", "--leave-on-terminate", serf=Serf.KEY)
    ] = True
    leave_timeout: Annotated[
        Duration,
        Setting(
            "Time limit for a graceful leave, including the drain. "
            "Keep it below the stop timeout of Docker or systemd.",
            "--leave-timeout",
            "DURATION",
            at_least=4,
        ),
    ] = Seconds(LEAVE_TIMEOUT)
    skip_leave_on_interrupt: Annotated[
        bool,
        Setting(
            "On SIGINT, stop immediately instead of leaving gracefully.",
            "--skip-leave-on-interrupt",
            serf=Serf.KEY,
        ),
    ] = False
    reconnect_interval: Annotated[
        Duration,
        Setting(
            "Time between attempts to reach a failed member.",
            "--reconnect-interval",
            "DURATION",
            Serf.KEY,
            above=0,
        ),
    ] = Seconds(30)
    reconnect_timeout: Annotated[
        Duration,
        Setting(
            "How long a failed member stays in the member list.",
            "--reconnect-timeout",
            "DURATION",
            Serf.KEY,
            default="24h",
        ),
    ] = Seconds(86400)
    tombstone_timeout: Annotated[
        Duration,
        Setting(
            "How long a member that has left stays in the member list.",
            "--tombstone-timeout",
            "DURATION",
            Serf.KEY,
            default="24h",
        ),
    ] = Seconds(86400)
    rpc_addr: Annotated[
        str,
        Setting(
            "Address for commands such as 'gossip members': HOST:PORT or unix:PATH. "
            "An empty value turns the RPC server off.",
            "--rpc-addr",
            "ADDRESS",
            Serf.FLAG,
            may_be_empty=True,
            refine=rpc_text,
        ),
    ] = "127.0.0.1:7373"
    rpc_auth: Annotated[
        str,
        Setting(
            "Require RPC clients to authenticate with this token.",
            "--rpc-auth",
            "TOKEN",
            Serf.KEY,
            is_secret=True,
        ),
    ] = ""
    event_handlers: Annotated[
        TextList,
        Setting(
            "Run SCRIPT for each event that matches FILTER, or for all events. Serf's handlers work as is.",
            "--event-handler",
            "[FILTER=]SCRIPT",
            Serf.FLAG,
            words=Words.LINES,
            adds=True,
            is_live=True,
        ),
    ] = ()
    event_handler_timeout: Annotated[
        Duration,
        Setting(
            "How long an event handler may run before it is stopped.",
            "--event-handler-timeout",
            "DURATION",
            at_least=1,
        ),
    ] = Seconds(60)
    msgpack_use_new_time_format: Annotated[
        bool,
        Setting(
            "Accepted for compatibility with Serf. It has no effect: no gossip message contains a timestamp.",
            serf=Serf.KEY,
            serf_name="msgpackusenewtimeformat",
        ),
    ] = False
    log_level: Annotated[
        str,
        Setting(
            "Log level: trace, debug, info, warn or err.",
            "--log-level",
            "LEVEL",
            Serf.FLAG,
            is_live=True,
            choices=LOG_LEVELS,
            refine=normal_level,
        ),
    ] = "INFO"
    log_format: Annotated[
        str,
        Setting("Log format: logfmt or json.", flag="--log-format", metavar="FORMAT", choices=LOG_FORMATS),
    ] = "logfmt"
    ready_fd: Annotated[
        int | None,
        Setting(
            "Write a newline to this file descriptor when the agent is ready (s6 readiness notification).",
            "--ready-fd",
            "FD",
            at_least=1,
        ),
    ] = None
    record: Annotated[
        bool,
        Setting(
            "Record recent protocol activity in memory, so that it can be dumped and replayed.",
            flag="--record",
        ),
    ] = False
    record_dir: Annotated[
        FilePath,
        Setting("Directory in which SIGUSR1 saves the recording.", flag="--record-dir", metavar="DIR"),
    ] = "."
    control: Annotated[
        FilePath,
        Setting(
            "Path of the control socket, which 'gossip record' connects to.", flag="--control", metavar="PATH"
        ),
    ] = ""

    http: Annotated[
        str,
        Setting(
            "Serve the dashboard, the HTTP API and Prometheus metrics on this address.",
            "--http",
            "HOST[:PORT]",
            refine=listener_text,
        ),
    ] = ""
    http_names: Annotated[
        TextList,
        Setting(
            "Additional host name that the --http server accepts in the Host header.", "--http-name", "NAME"
        ),
    ] = ()
    http_auth: Annotated[
        str,
        Setting(
            "USER:PASSWORD that the --http server requires (HTTP basic authentication).",
            is_secret=True,
            refine=auth_text,
        ),
    ] = ""

    @property
    def bind_endpoint(self) -> Endpoint:
        """The address that gossip listens on."""
        return parse_listener(self.bind, GOSSIP_PORT)

    @property
    def advertise_endpoint(self) -> Endpoint | None:
        """The address to advertise, or None to derive it from `bind`.

        As in Serf, the default port is 7946.
        """
        return parse_endpoint(self.advertise, GOSSIP_PORT) if self.advertise else None

    @property
    def rpc_endpoint(self) -> Endpoint | Path | None:
        """The address that the RPC server listens on, or None if it is disabled."""
        return parse_rpc_address(self.rpc_addr)

    @property
    def secret_key(self) -> bytes | None:
        """The gossip encryption key (16, 24 or 32 bytes), or None if encryption is off."""
        return decode_key(self.encrypt_key) if self.encrypt_key not in ("", NO_KEY) else None

    @property
    def allows_public_peers(self) -> bool:
        """Whether the key is ``none``: gossip is not encrypted, and peers may have public addresses."""
        return self.encrypt_key == NO_KEY

    @property
    def label_bytes(self) -> bytes:
        """The cluster label as it appears in packets and streams. It is empty if no label is set."""
        return self.label.encode("utf-8", "surrogateescape")

    def seeds(self, texts: Iterable[str]) -> list[Seed]:
        """Parse join addresses. A seed without a port gets this agent's own gossip port."""
        return [parse_seed(text, self.bind_endpoint.port) for text in texts]
