"""A few rendering tests confirm their result with a real HAProxy."""

from tests.integration.lb.conftest import site

__all__ = ["site"]
