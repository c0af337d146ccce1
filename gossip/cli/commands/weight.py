"""``gossip weight``: show or change the weights of this host's services while the agent runs."""

from collections.abc import Mapping, Sequence

import click

from gossip.agent.config.service_spec import SERVICE_NAME
from gossip.cli.go_flags import SerfCommand
from gossip.cli.help import documented
from gossip.cli.output import columns, report_progress
from gossip.cli.rpc_options import agent_options, connected
from gossip.drain.holds import advertised
from gossip.drain.protocol import BALANCER
from gossip.drain.weights import (
    CONFIGURED_PREFIX,
    DEFAULT_WEIGHT,
    OVERRIDE_PREFIX,
    WHOLE_SERVICE,
    Weight,
    advertised_weights,
    decode_weights,
    encode_weights,
    has_invalid_weight,
    instance_of,
    override_tags,
    parse_weight,
)
from gossip.errors import ConfigError
from gossip.serf.tags import SERVICE
from gossip.settings.lenient import quoted
from gossip.text.shell import command_line, operands

RESET = "reset"
PORT_TAG = "port"
UNKNOWN = "-"
"""Shown for the backend or the port of a server that only the load balancers' settings determine."""


@documented(
    "gossip weight",
    "gossip weight shop 5%",
    "# One of several instances or containers",
    "gossip weight shop=8003 50",
    "gossip weight shop reset",
    exit_codes={2: "The service, the instance or the weight is invalid. Nothing was changed."},
)
@click.command(cls=SerfCommand)
@click.argument("service", required=False)
@click.argument("value", metavar="[WEIGHT]", required=False)
@click.option(
    "--role-tag", metavar="NAME", default="role", show_default=True, help="The load balancers' role_tag."
)
@agent_options
def weight(service: str | None, value: str | None, role_tag: str, rpc_addr: str, rpc_auth: str) -> None:
    """Show or change how much traffic this host's services get.

    SERVICE is a name, or NAME=[IP:]PORT for one instance. If the agent has the tags role and port, the name
    is that of its backend.

    WEIGHT is a number from 0 to 256 (the default is 100), or a share of the backend's requests, such as 5%.
    The instances of a service divide its share among them. 'reset' restores the weight from the agent's
    settings or the container's label.

    A change lasts until you reset it. Without the systemd unit or a tags_file, a reboot also ends it.
    """
    name, has_instance, endpoint = (service or "").partition("=")
    instance = instance_of(endpoint)
    wanted = None if value in (None, RESET) else _parse(value or "")
    with connected(rpc_addr, rpc_auth, doing="reading the weights") as client:
        tags = client.stats().get("tags", {})
    services = _services(tags, role_tag, name)
    if service is not None:
        services = {name: _checked_endpoints(services, name, instance if has_instance else None)}
    elif not services:
        raise ConfigError("this agent advertises no service: start it with --service NAME=PORT")
    if value is not None:
        tag = OVERRIDE_PREFIX + name
        changed = _changed_overrides(tags.get(tag, ""), services[name], instance, wanted)
        with connected(rpc_addr, rpc_auth, doing="setting the weight") as client:
            client.change_tags({tag: changed} if changed else {}, delete=[tag])
            tags = client.stats().get("tags", {})
    _show(tags, services)
    if wanted is not None:
        reset = command_line("gossip", "weight", *operands(service or "", RESET))
        click.echo(f"This weight lasts until '{reset}'.")


def _parse(text: str) -> Weight:
    try:
        return parse_weight(text)
    except ValueError as error:
        raise ConfigError(f"{quoted(text)} is not a weight: {error}, or '{RESET}'") from None


def _services(tags: Mapping[str, str], role_tag: str, requested: str) -> dict[str, list[str]]:
    """Return the endpoints of each service in `tags`, including drained services.

    Only the load balancers know the backend of a server with role and port tags. Such a server is listed
    under the `requested` name, or else under the names in its weight tags.
    """
    tags = advertised(tags)
    services = {t.removeprefix(SERVICE): value.split() for t, value in tags.items() if t.startswith(SERVICE)}
    if tags.get(role_tag, BALANCER) == BALANCER or (services and PORT_TAG not in tags):
        # A changed weight outlasts its service, and would apply again if the service returned.
        changed = [tag.removeprefix(OVERRIDE_PREFIX) for tag in override_tags(tags)]
        return {name: [] for name in changed} | services
    prefixes = (CONFIGURED_PREFIX, OVERRIDE_PREFIX)
    weighted = {tag.removeprefix(prefix) for tag in tags for prefix in prefixes if tag.startswith(prefix)}
    names = {requested} if SERVICE_NAME.fullmatch(requested) else weighted - services.keys() or {UNKNOWN}
    if requested in names - services.keys():
        report_progress(
            f"This host is a server by its role tag. Check that its backend is named {requested}."
        )
    return {name: [tags.get(PORT_TAG, UNKNOWN)] for name in names} | services


def _checked_endpoints(services: Mapping[str, list[str]], name: str, instance: str | None) -> list[str]:
    """Return the endpoints of the service `name`. Raise ConfigError if it or its `instance` is unknown."""
    if name not in services:
        known = ", ".join(sorted(services)) or "no services"
        raise ConfigError(f"this agent has no service {quoted(name)}: it has {known}")
    instances = list(map(instance_of, services[name]))
    if instance is not None and instance not in instances:
        known = ", ".join(instances) or "no instances"
        raise ConfigError(f"service {quoted(name)} has no instance {quoted(instance)}: it has {known}")
    return services[name]


def _changed_overrides(value: str, endpoints: Sequence[str], instance: str, wanted: Weight | None) -> str:
    """Return the override tag's `value` with the weight of `instance` set, or reset if `wanted` is None.

    A change of the whole service replaces all entries. Entries of instances that are gone are dropped.
    """
    kept = {WHOLE_SERVICE, *map(instance_of, endpoints)} - {instance} if instance else set()
    weights = {key: each for key, each in decode_weights(value).items() if key in kept}
    return encode_weights(weights if wanted is None else weights | {instance: wanted})


def _show(tags: Mapping[str, str], services: Mapping[str, Sequence[str]]) -> None:
    """Print the weight that the agent advertises for each instance, and where that weight comes from."""
    overrides = override_tags(tags)
    rows = [("SERVICE", "INSTANCE", "WEIGHT", "SOURCE")]
    for name, listed in sorted(services.items()):
        endpoints = listed or [UNKNOWN]  # a drained service may have no container at the moment
        weights = advertised_weights(tags, name, endpoints)
        overridden = advertised_weights(overrides, name, endpoints)
        sources = dict.fromkeys(weights, "configuration") | dict.fromkeys(overridden, "gossip weight")
        rows += [
            (name, instance_of(each), str(weights.get(each, DEFAULT_WEIGHT)), sources.get(each, "default"))
            for each in endpoints
        ]
        if has_invalid_weight(tags, name):
            report_progress(f"A weight tag of {quoted(name)} has an invalid entry, which has no effect.")
    click.echo(columns(rows))
