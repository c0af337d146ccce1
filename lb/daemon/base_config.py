"""The former names of `lb.site`, until their last users have moved."""

from lb.site.load import load_site as find_base_config
from lb.site.model import Site as BaseConfig

__all__ = ["BaseConfig", "find_base_config"]
