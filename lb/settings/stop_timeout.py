"""Reads `stop_timeout` for the stop script of the HAProxy image.

A container must stop promptly, and even if its other settings have become invalid. This module therefore does
not import `lb.settings.config`, which imports most of the load balancer.
"""

from collections.abc import Mapping
from contextlib import suppress

from gossip.errors import ConfigError
from gossip.settings.duration import Seconds, parse_duration
from gossip.settings.lenient import bare
from lb.settings.locations import ENVIRONMENT_PREFIX, find_settings_file, read_settings_file

KEY = "stop_timeout"
IMAGE_STOP_TIMEOUT = Seconds(6)
"""The default in an image. With the agent's leave, it fits into Docker's grace period of 10 s."""


def image_stop_timeout(environ: Mapping[str, str]) -> Seconds:
    """Return the value in the variable, or else in the settings file, or else the default of the image."""
    values: list[object] = [environ.get(ENVIRONMENT_PREFIX + KEY.upper())]
    if path := find_settings_file(None, environ):
        with suppress(ConfigError):
            values.append(read_settings_file(path)[1].get(KEY))
    for value in values:
        with suppress(TypeError, ValueError):  # missing, or invalid and reported by gossip-lb
            return parse_duration(bare(value) if isinstance(value, str) else value)
    return IMAGE_STOP_TIMEOUT
