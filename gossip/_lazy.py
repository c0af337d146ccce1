"""Lazy re-exports: a package offers names from its modules, and imports each module on first use.

This keeps `import gossip` fast for the command line. It also avoids import cycles between packages whose
modules import each other.
"""

from collections.abc import Callable, Mapping
from importlib import import_module


def forward(package: str, modules: Mapping[str, str]) -> Callable[[str], object]:
    """Return a module-level `__getattr__` for `package`. `modules` maps each name to its module."""

    def get(name: str) -> object:
        if name not in modules:
            raise AttributeError(f"module {package!r} has no attribute {name!r}")
        return getattr(import_module(modules[name]), name)

    return get
