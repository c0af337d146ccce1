"""Validates an agent's configuration as a whole: combinations of settings, and the files that they name."""

import os
import re
import stat
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from gossip.agent.config.settings import AgentConfig
from gossip.agent.config.systemd_unit import UNIT_PREFIX
from gossip.agent.state.key_file import read_key_file
from gossip.errors import ConfigError, LocalProtocolError
from gossip.serf.tags import SERVICE, encode_tags
from gossip.settings.lenient import holds_other_tag
from gossip.settings.locations import why_directory_is_unreadable
from gossip.settings.setting import settings_of
from gossip.settings.source import as_setting, foreign_variables
from gossip.wire.messages import MAX_NAME_BYTES

ENVIRONMENT_PREFIX = "GOSSIP_"
OTHER_PREFIXES = ("GOSSIP_LB_", UNIT_PREFIX)
"""Prefixes of variables that are not settings of the agent: the load balancer's and the systemd units'."""
FOREIGN_VARIABLE = "environment variable {} sets nothing here (see --help-all for the settings)"
MAX_DNS_LABEL = 63
_DEPRECATED_ROLE = "Deprecation warning: '--role' has been replaced with '--tag role=ROLE'"
_UNDECODABLE = re.compile("[\udc80-\udcff]")
_PLAIN_NAME = re.compile(r"[A-Za-z0-9.-]+")
_SECRET_REMEDIES = {"encrypt_key": "--encrypt-file or GOSSIP_ENCRYPT_KEY", "rpc_auth": "GOSSIP_RPC_AUTH"}


class IncompleteError(ConfigError):
    """A setting needs another setting, which a flag could still supply."""


def check_config(config: AgentConfig) -> None:
    """Check for mistakes that validating each setting on its own cannot find.

    Raises:
        ConfigError: the first mistake found.
    """
    _check_name(config.node_name)
    if config.validate_node_names and not _PLAIN_NAME.fullmatch(config.node_name):
        raise ConfigError(
            f"node_name {config.node_name!r} has characters other than letters, digits, dots and dashes: "
            "validate_node_names does not allow that"
        )
    if config.discover:
        _check_discovery(config)
    elif config.mdns_interface:
        raise IncompleteError("mdns_interface is given without discover: name a cluster, or leave it out")
    _check_tags(config.tags)
    if config.event_handlers:
        from gossip.agent.event_handlers.specification import parse_handlers  # many agents have no handlers

        for handler in config.event_handlers:
            parse_handlers(handler)
    if config.skip_inbound_label_check and not config.label:
        raise IncompleteError(
            "skip_inbound_label_check is given without a label: give a label, or leave it out"
        )
    if config.keyring_file:
        if config.encrypt_key:  # also set when the key came from encrypt_file
            given = "encrypt_file" if config.encrypt_file else "encrypt_key"
            raise ConfigError(f"{given} and keyring_file are both given: choose one")
        read_key_file(Path(config.keyring_file))
    if config.record and not Path(config.record_dir).is_dir():
        raise IncompleteError(
            f"record_dir {config.record_dir!r} is not a directory: create it, or name another"
        )


def config_warnings(
    overrides: Mapping[str, object], config: AgentConfig, environ: Mapping[str, str] | None = None
) -> list[str]:
    """Return warnings about a valid configuration: exposed secrets, values that look like mistakes."""
    environ = os.environ if environ is None else environ
    no_effect = "rejoin_after_leave has no effect without snapshot_path"
    ineffective = [no_effect] if config.rejoin_after_leave and not config.snapshot_path else []
    if config.msgpack_use_new_time_format:
        ineffective.append(
            "msgpack_use_new_time_format has no effect: no gossip message contains a timestamp"
        )
    if unreadable := why_directory_is_unreadable(environ):
        ineffective.append(unreadable)
    joined = [
        f"the tag {key} is {value!r}: if these are several tags, give them one by one"
        for key, value in config.tags.items()
        if holds_other_tag(value)
    ]
    unknown = foreign_variables(AgentConfig, environ, ENVIRONMENT_PREFIX, OTHER_PREFIXES)
    deprecated = [_DEPRECATED_ROLE] if overrides.get("role") else []
    secrets = _secret_warnings(overrides, config)
    return [*deprecated, *ineffective, *joined, *map(FOREIGN_VARIABLE.format, unknown), *secrets]


def _secret_warnings(overrides: Mapping[str, object], config: AgentConfig) -> list[str]:
    """Return warnings about secrets that other local users can read, in flags or in a key file."""
    if config.allows_public_peers:  # the key `none` is not a secret
        overrides = {**overrides, "encrypt_key": None}
    warnings = [
        f"{settings_of(AgentConfig)[key].setting.flag} is on the command line, where other users of this "
        f"machine can read it (use {remedy})"
        for key, remedy in _SECRET_REMEDIES.items()
        if overrides.get(key)
    ]
    if path := config.encrypt_file if config.secret_key else config.keyring_file:
        with suppress(OSError):  # it was readable a moment ago
            status = Path(path).stat()
            if status.st_mode & stat.S_IROTH:
                # If another user owns the file, as is common in containers, chmod alone would lock the agent
                # out as well.
                user = os.geteuid()
                remedy = "chmod o-r" if user in (0, status.st_uid) else f"chown {user}, then chmod o-r"
                warnings.append(f"every user of this machine can read the key in {path} ({remedy})")
    return warnings


def _check_name(name: str) -> None:
    size = len(name.encode("utf-8", "surrogateescape"))
    if not name:
        raise ConfigError("node_name is empty: give this agent a name that is unique in the cluster")
    if size > MAX_NAME_BYTES:
        raise ConfigError(f"node_name is {size} bytes long: at most {MAX_NAME_BYTES} are allowed")
    if not name.isprintable():
        raise ConfigError(f"node_name {name!r} contains control or undecodable characters")


def _check_discovery(config: AgentConfig) -> None:
    from importlib.util import find_spec  # most agents do not use mDNS

    if config.mdns_disable_ipv4 and config.mdns_disable_ipv6:
        raise ConfigError(
            "mdns_disable_ipv4 and mdns_disable_ipv6 are both given: discover needs one of them"
        )
    if find_spec("zeroconf") is None:
        raise ConfigError("discover needs the package zeroconf: pip install 'gossip-agent[mdns]'")
    if (size := len(config.node_name.encode("utf-8", "surrogateescape"))) > MAX_DNS_LABEL:
        raise ConfigError(
            f"node_name is {size} bytes long: with discover at most {MAX_DNS_LABEL} are allowed"
        )


def _check_tags(tags: Mapping[str, str]) -> None:
    if "" in tags:
        raise ConfigError("tags: a tag needs a name")
    for name in tags:
        if (setting_name := as_setting(AgentConfig, name)) in _SECRET_REMEDIES:
            raise ConfigError(
                f"tags: a tag {name} would reveal the secret {setting_name} to every member: "
                f"use {_SECRET_REMEDIES[setting_name]}"
            )
    for name, value in tags.items():
        if undecodable := _UNDECODABLE.search(name + value):
            byte = f"0x{ord(undecodable[0]) - 0xDC00:02x}"
            raise ConfigError(
                f"tags: {name!r} has the byte {byte}, which is not UTF-8: save its source as UTF-8"
            )
    try:
        encode_tags(tags)
    except LocalProtocolError as error:
        raise ConfigError(f"tags: {error}{_room_for_services(tags)}") from None


def _room_for_services(tags: Mapping[str, str]) -> str:
    """Return the end of the "tags too long" error: how many services fit, and what to do.

    Return "" if no service fits.
    """
    services = [name for name in tags if name.startswith(SERVICE)]
    fitting = {name: value for name, value in tags.items() if not name.startswith(SERVICE)}
    count = 0
    with suppress(LocalProtocolError):
        for name in services:
            fitting[name] = tags[name]
            encode_tags(fitting)
            count += 1
    remedy = "shorten their names, or advertise the rest from a second agent"
    return f": {count} of these {len(services)} services fit; {remedy}" if count else ""
