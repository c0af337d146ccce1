"""The defaults that apply only in a container image: the seed ``gossip``, a secret's key, and a service.

A default applies only if no source mentions one of its settings. An empty value counts as a mention, so
``GOSSIP_RETRY_JOIN=`` means "no seed", and ``GOSSIP_ENCRYPT_FILE=`` means "no key".

A Swarm stack cannot set a variable only if the image lacks it. So deploy/swarm/stack.yaml leaves the image's
``GOSSIP_SERVICES`` alone. It sets ``GOSSIP_SERVICE``, which overrides that variable unless it is empty, and
``DEFAULT_GOSSIP_SERVICES``, which applies if nothing else gives the agent a service.
"""

from collections.abc import Mapping, Sequence
from pathlib import Path

from gossip.agent.config.settings import AgentConfig
from gossip.drain.protocol import ROLE
from gossip.drain.targets import all_targets
from gossip.settings.source import Source

IS_IN_IMAGE = Path(__file__).is_relative_to("/opt/gossip/lib/gossip")
"""Whether this program is the copy that the images contain, and that users copy into their own images."""
SEED = "gossip"
RETRY_INTERVAL = "1s"
DEFAULT_SERVICES = "DEFAULT_GOSSIP_SERVICES"
SECRET_KEY_FILE = Path("/run/secrets/gossip_key")
_SEED_SETTINGS = ("start_join", "retry_join", "discover")
_KEY_SETTINGS = ("encrypt_key", "encrypt_file", "keyring_file")


def image_environment(environ: Mapping[str, str]) -> Mapping[str, str]:
    """Return `environ` without ``GOSSIP_SERVICES`` if ``GOSSIP_SERVICE`` overrides that variable."""
    if not environ.get("GOSSIP_SERVICE"):
        return environ
    return {name: value for name, value in environ.items() if name != "GOSSIP_SERVICES"}


def image_defaults(
    config: AgentConfig, sources: Sequence[Source], environ: Mapping[str, str], *, has_key_file: bool
) -> Source:
    """Return the source with the lowest priority. `config` is the result of the other `sources`."""
    mentioned = {name for source in sources for name in source.values}
    values: dict[str, object] = {}
    advertises = has_service(config)
    if not advertises and environ.get(DEFAULT_SERVICES):
        values["services"] = environ[DEFAULT_SERVICES]
        advertises = True
    # With a limit on the attempts, a seed that the user has not chosen could stop the agent.
    accepts_seed = mentioned.isdisjoint(_SEED_SETTINGS) and not config.retry_max_attempts
    if accepts_seed and advertises:
        values |= {"retry_join": SEED, "retry_interval": RETRY_INTERVAL}
    if has_key_file and mentioned.isdisjoint(_KEY_SETTINGS):
        values["encrypt_file"] = str(SECRET_KEY_FILE)
    return Source(values, lambda _: "the image's default", is_text=True)


def has_service(config: AgentConfig) -> bool:
    """Return whether an agent with the loaded `config` advertises a service, a role or containers."""
    return config.docker or bool(all_targets(config.tags, ROLE))
