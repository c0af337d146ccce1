"""Loads an agent's settings from defaults, files, the environment and flags, in increasing priority.

Each source is validated on its own. `_resolve` then reads the files that the merged settings name, and checks
the settings as a whole. An `AgentConfig` that a program has built goes through the same steps in
`validate_config`, so the rest of the agent can trust its configuration.

Each settings file is one source, in TOML or in Serf's JSON format. A directory stands for its ``.json`` and
``.toml`` files, sorted by name, as with ``serf agent -config-dir`` (docs/protocol 8.1). A file is read as
JSON if its name ends in ``.json`` or its content begins with a brace.
"""

import os
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import msgspec

from gossip.agent.config.cross_checks import ENVIRONMENT_PREFIX, OTHER_PREFIXES, check_config
from gossip.agent.config.image_defaults import IS_IN_IMAGE, SECRET_KEY_FILE, image_defaults, image_environment
from gossip.agent.config.service_spec import split_weights
from gossip.agent.config.settings import AgentConfig
from gossip.agent.config.systemd_unit import KEY_FILE, has_key_file, key_credential
from gossip.agent.config.validators import NO_KEY
from gossip.agent.state.key_file import read_single_key
from gossip.agent.state.tags_file import read_tags_file
from gossip.drain.protocol import OUT_OTHER, in_name
from gossip.drain.weights import CONFIGURED_PREFIX
from gossip.errors import ConfigError, os_reason
from gossip.serf.tags import SERVICE, split_service_address
from gossip.settings.locations import CONFIG_FILE, default_file, named_file
from gossip.settings.merge import Merged, merge
from gossip.settings.source import Source, environment_source, flag_source, keyword_sources, toml_source
from gossip.system.safe_read import read_text
from gossip.text.host_port import parse_port
from gossip.wire.keyring import decode_key

DEFAULT_FILE_NAME = "agent.toml"

JSON, TOML = ".json", ".toml"
MAX_FILES = 1000
"""The most settings files that one directory may contain."""


class _LoadedPath(str):
    """The value of `encrypt_file` or `tags_file` once the file's content is in `encrypt_key` or `tags`.

    A user must not give both a file and its setting. This type tells a loaded configuration from that
    mistake.
    """

    __slots__ = ()


def load_config(
    overrides: Mapping[str, object] = {},
    config_files: Sequence[Path] = (),
    environ: Mapping[str, str] | None = None,
) -> AgentConfig:
    """Read all sources, merge them and validate the result.

    `overrides` holds the command-line flags, keyed by `AgentConfig` field. None means "not given". The value
    of `tags` may be a mapping or a list of ``key=value`` strings.

    Raises:
        ConfigError: a setting is invalid. The message is one line that names the source, the key, the value
            and the expected format.
    """
    return explained_config(overrides, config_files, environ).config


def explained_config(
    overrides: Mapping[str, object] = {},
    config_files: Sequence[Path] = (),
    environ: Mapping[str, str] | None = None,
    embedded: Sequence[Source] | None = None,
) -> Merged[AgentConfig]:
    """Load the settings as `load_config` does, and also return the origin of each value.

    See `agent_sources` for `embedded`.
    """
    environ = os.environ if environ is None else environ
    sources = agent_sources(overrides, config_files, environ, embedded)
    config, origins = merge(AgentConfig, sources)
    if IS_IN_IMAGE:
        has_secret = os.path.lexists(SECRET_KEY_FILE)  # a dangling link must fail like an unreadable file
        defaults = image_defaults(_with_all_tags(config), sources, environ, has_key_file=has_secret)
        config, origins = merge(AgentConfig, [defaults, *sources])
    return Merged(_resolve(config, environ), origins)


def validate_config(config: AgentConfig) -> AgentConfig:
    """Return `config` as `load_config` would have returned the same settings, without other sources.

    A result of `load_config` is returned unchanged, and its key file and tags file are not read again.

    Raises:
        ConfigError: as for `load_config`.
    """
    if not isinstance(config, AgentConfig):
        raise ConfigError(f"expected an AgentConfig, got {type(config).__name__}")
    given = msgspec.structs.asdict(config)
    loaded: dict[str, object] = {
        name: value for name, value in given.items() if isinstance(value, _LoadedPath)
    }
    if "tags_file" in loaded:
        loaded["tags"] = config.tags  # saved tags may have quotes and spaces that a source would remove
    unchecked = {name: value for name, value in given.items() if name not in loaded}
    checked = merge(AgentConfig, keyword_sources(AgentConfig, unchecked)).config
    return _resolve(msgspec.structs.replace(checked, **loaded), {})


def _resolve(config: AgentConfig, environ: Mapping[str, str]) -> AgentConfig:
    """Fill in the settings that follow from other settings or from files, and check the result."""
    if not config.node_name:
        config = msgspec.structs.replace(config, node_name=os.uname().nodename)
    config = _with_all_tags(config)
    has_key_from_file = config.encrypt_key and isinstance(config.encrypt_file, _LoadedPath)
    if _uses_unit_key(config, environ):
        config = _with_unit_key(config, environ)
    elif config.encrypt_file and not has_key_from_file:
        config = _with_key_from_file(config)
    check_config(config)
    return config


def agent_sources(
    overrides: Mapping[str, object],
    config_files: Sequence[Path],
    environ: Mapping[str, str],
    embedded: Sequence[Source] | None = None,
) -> list[Source]:
    """Return all sources of an agent's settings, in order of increasing priority.

    `embedded` are the agent's settings in the file of a program that embeds the agent. Such an agent does not
    read agent.toml, which belongs to a standalone agent on the same host.

    Raises:
        ConfigError: a file cannot be read, or a source has an unknown setting.
    """
    if not config_files:
        default = default_file(environ, DEFAULT_FILE_NAME) if embedded is None else None
        config_files = [path] if (path := named_file(environ, CONFIG_FILE) or default) else []
    variables = image_environment(environ) if IS_IN_IMAGE else environ
    return [
        *(embedded or ()),
        *(_read(file) for path in config_files for file in _files(Path(path))),
        environment_source(AgentConfig, variables, ENVIRONMENT_PREFIX, OTHER_PREFIXES),
        flag_source(AgentConfig, overrides),
    ]


def _with_all_tags(config: AgentConfig) -> AgentConfig:
    """Move the role, the content of the tags file and the services into `tags`."""
    if config.role:  # as in Serf, it overrides a role tag from any source
        config = msgspec.structs.replace(config, tags=config.tags | {"role": config.role}, role="")
    if config.tags_file and not isinstance(config.tags_file, _LoadedPath):
        config = _with_tags_from_file(config)
    return msgspec.structs.replace(config, tags=config.tags | _service_tags(config.services), services={})


def _with_tags_from_file(config: AgentConfig) -> AgentConfig:
    if config.tags:
        names = ", ".join(sorted(config.tags))
        raise ConfigError(f"tags_file is given, and so are tags ({names}): put them into the file")
    tags = read_tags_file(Path(config.tags_file))
    # Undrain all services, so that a host that went down during a deploy returns to rotation.
    undrained = {tag for tag, value in tags.items() if tag.startswith(OUT_OTHER) or _is_address_list(value)}
    tags = {in_name(tag) if tag in undrained else tag: value for tag, value in tags.items()}
    for name in config.services:  # the file may still have a weight that was removed from the settings
        tags.pop(CONFIGURED_PREFIX + name, None)
    return msgspec.structs.replace(config, tags=tags, tags_file=_LoadedPath(config.tags_file))


def _service_tags(services: Mapping[str, str]) -> dict[str, str]:
    tags = {}
    for name, endpoints in services.items():
        tags[SERVICE + name], weights = split_weights(endpoints)
        if weights:
            tags[CONFIGURED_PREFIX + name] = weights
    return tags


def _is_address_list(value: str) -> bool:
    """Return whether `value` is a valid address list for a service tag."""
    addresses = [split_service_address(address, "this agent's") for address in value.split(" ")]
    return all(host and parse_port(port) for host, port in addresses)


def _uses_unit_key(config: AgentConfig, environ: Mapping[str, str]) -> bool:
    """Return whether to use the systemd unit's key file: the settings name that file, or no key at all."""
    if KEY_FILE not in environ:
        return False
    if config.encrypt_file:
        return Path(config.encrypt_file) == Path(environ[KEY_FILE])
    return not (config.encrypt_key or config.keyring_file)


def _with_unit_key(config: AgentConfig, environ: Mapping[str, str]) -> AgentConfig:
    keyed = _with_key_from_file(msgspec.structs.replace(config, encrypt_file=str(key_credential(environ))))
    # For a missing key file, the unit passes `none`. That is not the operator's choice of public peers.
    if keyed.secret_key is None and not has_key_file(environ, is_required=bool(config.encrypt_file)):
        return config
    return keyed


def _with_key_from_file(config: AgentConfig) -> AgentConfig:
    path = Path(config.encrypt_file)
    text = read_single_key(path)
    if text == NO_KEY and (config.encrypt_key or config.keyring_file):
        return msgspec.structs.replace(config, encrypt_file="")
    if config.encrypt_key:
        raise ConfigError("encrypt_key and encrypt_file are both given: choose one")
    try:
        if text != NO_KEY:
            decode_key(text)
    except ValueError:
        got = "" if text else ", got an empty file"
        raise ConfigError(f"encrypt_file {path}: expected base64 of 16, 24 or 32 bytes{got}") from None
    return msgspec.structs.replace(config, encrypt_key=text, encrypt_file=_LoadedPath(config.encrypt_file))


def _read(path: Path) -> Source:
    text = read_text(path, "configuration")
    if path.suffix == JSON or text.lstrip().startswith("{"):
        from gossip.settings.serf_json import serf_source  # most agents have no Serf files

        return serf_source(AgentConfig, path, text)
    return toml_source(AgentConfig, path, text)


def _files(path: Path) -> Iterator[Path]:
    """Yield `path`, or, if it is a directory, its configuration files in order."""
    try:
        if not path.is_dir():
            yield path
            return
        files = sorted(file for file in path.iterdir() if file.suffix in (JSON, TOML) and not file.is_dir())
    except (OSError, ValueError) as error:
        reason = os_reason(error) if isinstance(error, OSError) else str(error)
        raise ConfigError(f"cannot read configuration {str(path)!r}: {reason}") from None
    if len(files) > MAX_FILES:
        raise ConfigError(
            f"cannot read configuration {path}: {len(files)} files, at most {MAX_FILES} are read"
        )
    yield from files
