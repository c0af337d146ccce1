"""Keeps a released import path working. The code is in `lb.haproxy.render`."""

from lb.haproxy.render.renderer import default_template

__all__ = ["default_template"]
