"""Asks HAProxy about a file before there is one: a setting, a template or a carried line may be wrong."""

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
    """Let HAProxy judge `content`; return its warnings.

    Raises:
        RejectedError: it is invalid.
        SwapError: it could not be written.
    """
    if config.sockets.state_file.exists():
        return file.validate(content)
    with TemporaryDirectory() as directory:
        # A run makes the state file first. Without it there is a warning, which `zero-warning` turns into an
        # error.
        state = Path(directory, "state")
        state.write_bytes(EMPTY_STATE)
        return file.validate(content.replace(str(config.sockets.state_file).encode(), bytes(state)))


def refuser(file: ConfigFile, config: LbConfig) -> Callable[[Carried], str]:
    """Return a function that tells why a first file with carried lines is refused, "" if it is not."""

    def refuse(carried: Carried) -> str:
        try:
            renderer = Renderer(config.render_here(carried), config.read_template())
            validate(file, renderer.render(make_plan((), config.plan()).plan).content, config)
        except GossipError as error:
            return str(error)
        return ""

    return refuse
