"""Asks the balancer that writes a configuration file, over the socket beside that file."""

from __future__ import annotations

import json
import os
from http import HTTPStatus
from pathlib import Path
from typing import Any

from gossip.cli.control_client import RefusedError, ask_control
from gossip.errors import ConfigError
from lb.api.server import SOCKET_NAME
from lb.config_loader import load_surroundings

MAX_ANSWER_BYTES = 16 * 1024 * 1024
"""Above the difference of two files of the greatest size."""
ADVICE = "does 'gossip-lb run' run, as this user and with this --config-path?"


def ask(flags: dict[str, object], lb_config_file: Path | None, path: str, method: str = "GET") -> Any:  # noqa: ANN401 - JSON
    """Return the answer of the balancer whose configuration file the settings name.

    Raises:
        ConfigError: a setting is wrong, or the balancer does not know what is named in `path`.
        CommandFailedError: it does not answer, or cannot do it.
    """
    socket = str(load_surroundings(flags, lb_config_file, os.environ).target.with_name(SOCKET_NAME))
    try:
        body = ask_control(socket, method, path, most=MAX_ANSWER_BYTES, advice=ADVICE)
    except RefusedError as error:
        if error.status in (HTTPStatus.BAD_REQUEST, HTTPStatus.NOT_FOUND):
            raise ConfigError(str(error)) from None
        raise
    return json.loads(body)
