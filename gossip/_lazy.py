"""Lazy re-exports: a package offers names from its modules, and imports each module on first use.

This keeps `import gossip` fast for the command line. It also avoids import cycles between packages whose
modules import each other.
"""

TYPE_CHECKING = False  # importing `typing` would delay the application of `gossip run`
if TYPE_CHECKING:
    from collections.abc import Callable, Iterable, Mapping


def forward(package: str, modules: "Mapping[str, str]") -> "Callable[[str], object]":
    """Return a module-level `__getattr__` for `package`. `modules` maps each name to its module."""

    def get(name: str) -> object:
        from importlib import import_module

        if name not in modules:
            raise AttributeError(f"module {package!r} has no attribute {name!r}")
        return getattr(import_module(modules[name]), name)

    return get


def listing(namespace: "Mapping[str, object]", names: "Iterable[str]") -> "Callable[[], list[str]]":
    """Return a module-level `__dir__` that adds the lazy `names` to a package's `namespace`.

    `dir`, `help` and tab completion then show the names before their modules are imported.
    """
    return lambda: sorted({*namespace, *names})
