"""The fields that the agent reads from the Docker Engine API 1.41, which Podman implements as well.

Maps and lists are optional because Go encodes an empty one as null.
"""

from msgspec import Struct, field

SERVICE_LABEL = "gossip.service"
NETWORK_LABEL = "gossip.network"
WEIGHT_LABEL = "gossip.weight"
COMPOSE_PROJECT_LABEL = "com.docker.compose.project"
COMPOSE_NETWORK_LABEL = "com.docker.compose.network"
"""Label of a network: its key in the Compose file, which can differ from its name in the engine."""
COMPOSE_ONE_OFF_LABEL = "com.docker.compose.oneoff"
"""Label that is "True" on the containers of ``docker compose run``."""


class ContainerHealth(Struct, frozen=True, rename="pascal"):
    """The result of a container's health check."""

    status: str = ""
    failing_streak: int = 0


class ContainerState(Struct, frozen=True, rename="pascal"):
    """Whether a container is running, and since when."""

    running: bool = False
    paused: bool = False
    restarting: bool = False
    started_at: str = ""
    health: ContainerHealth | None = None


class HealthCheck(Struct, frozen=True, rename="pascal"):
    """The configuration of a health check. `interval` is in nanoseconds, and 0 for the engine's default."""

    interval: int = 0


class Config(Struct, frozen=True, rename="pascal"):
    """A container's configuration, including what it inherits from its image."""

    labels: dict[str, str] | None = None
    exposed_ports: dict[str, object] | None = None
    stop_signal: str = ""
    stop_timeout: int | None = None
    healthcheck: HealthCheck | None = None


class HostConfig(Struct, frozen=True, rename="pascal"):
    """The host-specific part of a container's configuration."""

    network_mode: str = ""


class Binding(Struct, frozen=True, rename="pascal"):
    """A host address at which a container port is published."""

    host_ip: str = ""
    host_port: str = ""


class Attachment(Struct, frozen=True):
    """A container's addresses in one network."""

    ipv4: str = field(default="", name="IPAddress")
    ipv6: str = field(default="", name="GlobalIPv6Address")


class NetworkSettings(Struct, frozen=True, rename="pascal"):
    """A container's published ports and its networks by name."""

    ports: dict[str, list[Binding] | None] | None = None
    networks: dict[str, Attachment] | None = None


class Details(Struct, frozen=True, rename="pascal"):
    """The response to ``GET /containers/ID/json``."""

    id: str
    name: str = ""
    state: ContainerState = ContainerState()
    config: Config = Config()
    host_config: HostConfig = HostConfig()
    network_settings: NetworkSettings = NetworkSettings()

    @property
    def labels(self) -> dict[str, str]:
        """The container's labels, including those of its image."""
        return self.config.labels or {}

    @property
    def is_running(self) -> bool:
        """Whether the container has a process. Docker also sets `Running` while it waits to restart it."""
        return self.state.running and not self.state.restarting

    @property
    def network_container(self) -> str:
        """The X of ``--network container:X``; empty if the container does not share a network that way."""
        kind, _, other = self.host_config.network_mode.partition(":")
        return other if kind == "container" else ""


class Summary(Struct, frozen=True, rename="pascal"):
    """One row of ``GET /containers/json``. `status` is a text such as "Up 2 hours (healthy)"."""

    id: str
    state: str = ""
    status: str = ""

    @property
    def fingerprint(self) -> tuple[str, str]:
        """The state and the health status, without the uptime, which changes all the time."""
        return self.state, self.status.partition("(")[2]


class ContainerNetwork(Struct, frozen=True, rename="pascal"):
    """The response to ``GET /networks/NAME``."""

    labels: dict[str, str] | None = None


class Actor(Struct, frozen=True):
    """The object of an event. The attributes of a container include its labels."""

    id: str = field(default="", name="ID")
    attributes: dict[str, str] | None = field(default=None, name="Attributes")


class Event(Struct, frozen=True, rename="pascal"):
    """One line of ``GET /events``."""

    type: str = ""
    action: str = ""
    actor: Actor = Actor()
    health_status: str = ""

    @property
    def container_id(self) -> str:
        """The ID of the container that the event concerns."""
        return (self.type == "network" and self.attribute("container")) or self.actor.id

    @property
    def reports_unhealthy(self) -> bool:
        """Whether a health check has failed. Docker appends the status to the action; Podman has a field."""
        action, _, status = self.action.partition(": ")
        return action == "health_status" and (status or self.health_status) == "unhealthy"

    def attribute(self, name: str) -> str | None:
        """Return an attribute of the event's actor, or None."""
        return (self.actor.attributes or {}).get(name)


class Component(Struct, frozen=True, rename="pascal"):
    """One of the programs that make up the engine."""

    name: str = ""


class Version(Struct, frozen=True):
    """The response to ``GET /version``."""

    newest: str = field(name="ApiVersion")
    oldest: str = field(default="", name="MinAPIVersion")
    components: list[Component] | None = field(default=None, name="Components")

    @property
    def is_podman(self) -> bool:
        """Whether the engine is Podman."""
        return any(component.name.startswith("Podman") for component in self.components or ())


class ErrorBody(Struct, frozen=True):
    """The body of an error response."""

    message: str = ""
