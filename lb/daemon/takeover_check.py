"""Validates a configuration before the first start, to catch a bad setting, template or imported line."""

from collections.abc import Callable
from pathlib import Path
from tempfile import TemporaryDirectory

from gossip.errors import GossipError
from lb.config import LbConfig
from lb.haproxy.api.state_file import EMPTY_STATE
from lb.haproxy.files.config_file import ConfigFile
from lb.haproxy.render.renderer import Renderer
from lb.haproxy.takeover.import_settings import Carried
from lb.policy.plan import make_plan


def validate(file: ConfigFile, content: bytes, config: LbConfig) -> tuple[str, ...]:
    """Validate `content` with HAProxy, and return HAProxy's warnings.

    Raises:
        RejectedError: `content` is invalid.
        SwapError: the temporary file could not be written.
    """
    if config.sockets.state_file.exists():
        return file.validate(content)
    with TemporaryDirectory() as directory:
        # `gossip-lb run` creates the state file before it starts HAProxy. A missing state file causes a
        # warning, which `zero-warning` turns into an error.
        state = Path(directory, "state")
        state.write_bytes(EMPTY_STATE)
        return file.validate(content.replace(str(config.sockets.state_file).encode(), bytes(state)))


def carried_lines_validator(file: ConfigFile, config: LbConfig) -> Callable[[Carried], str]:
    """Return a function that validates carried lines. It returns the error message, or "" if they pass."""

    def refuse(carried: Carried) -> str:
        try:
            renderer = Renderer(config.render_for_host(carried), config.read_template())
            validate(file, renderer.render(make_plan((), config.plan()).plan), config)
        except GossipError as error:
            return str(error)
        return ""

    return refuse
