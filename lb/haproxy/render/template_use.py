"""Finds the settings that a custom template ignores. No I/O.

A template's text proves nothing, because a loop may be commented out. So the template is rendered with
another value of a variable. The template uses a list if the lines that HAProxy reads then differ. It need
only read a single value, because that value may equal the template's own default.
"""

from collections.abc import Callable, Iterator, Mapping
from typing import Any, NoReturn

from gossip.errors import ConfigError
from lb.haproxy.config.parser import BACKEND_SECTIONS, split_words
from lb.haproxy.render.render_config import RenderConfig
from lb.haproxy.render.routes import has_redirects
from lb.haproxy.render.table_key import Key, changed_keys_of, keys_of

OLD_CHECK_INTERVAL = "500ms"
"""The fixed interval in the templates of earlier releases, which print no `health_check_interval`."""
_SEE_EXAMPLE = "in your template (see 'gossip-lb template' for an example)"

Variables = Mapping[str, Any]
_Lines = dict[str, list[tuple[str, ...]]]
"""The words of each line, by the name of the last backend section above that line."""


class TemplateUse:
    """Tells which of the `variables` affect the output of `render`, which may raise `ConfigError`."""

    def __init__(self, render: Callable[[Variables], str], variables: Variables) -> None:
        self._render, self._variables = render, variables
        self._usual = self._lines(variables)
        self._changed: dict[str, _Lines | None] = {}

    def uses(self, variable: str, backend: str | None = None) -> bool:
        """Return whether `variable`, such as ``backend.lines``, affects the file, or a `backend` section."""
        if variable not in self._changed:
            self._changed[variable] = self._lines(_with_other_value(self._variables, variable))
        usual, changed = self._usual, self._changed[variable]
        if usual is None:  # the real rendering reports the error, if it has one too
            return True
        if changed is None:
            return True
        return usual != changed if backend is None else usual.get(backend) != changed.get(backend)

    def uses_key(self, key: Key, variable: str, backend: str | None = None) -> bool:
        """Return whether the template prints the value of `key`, or the lines that gossip-lb makes of it."""
        return any(self.uses(name, backend) for name in (key.printed_by, variable) if name)

    def _lines(self, variables: Variables) -> _Lines | None:
        try:
            text = self._render(variables)
        except ConfigError:
            return None
        lines: _Lines = {}
        backend = ""
        for words in filter(None, map(split_words, text.splitlines())):
            if words[0] in BACKEND_SECTIONS:
                backend = "".join(words[1:2])
            lines.setdefault(backend, []).append(words)
        return lines


def _with_other_value(variables: Variables, variable: str) -> Variables:
    scope, _, name = variable.rpartition(".")
    config = variables["config"]

    def changed(table: Variables) -> Variables:
        return {**table, name: _other_value(table.get(name))}

    match scope:
        case "backend":
            tables = {kind: list(map(changed, variables[kind])) for kind in ("backends", "tcp_services")}
            return {**variables, **tables}
        case "frontend":
            return {**variables, "config": {**config, "frontends": list(map(changed, config["frontends"]))}}
        case "config":
            return {**variables, "config": changed(config)}
        case _:
            return changed(variables)


class _Unreadable:
    """A value that fails the rendering if the template prints, tests or compares it."""

    def _fail(self, *_: object) -> NoReturn:
        raise TypeError("the template reads this value")

    __bool__ = __eq__ = __hash__ = __str__ = _fail


def _other_value(value: object) -> object:
    if isinstance(value, dict):
        return {} if value else {"x": "x"}
    if isinstance(value, list | tuple):
        return () if value else ("x",)
    return _Unreadable()


def check_support(config: RenderConfig, template: TemplateUse, text: str) -> list[str]:
    """Return the settings that must take effect, but whose lines the operator has disabled in `text`.

    Raises:
        ConfigError: the template ignores a password, or does not even mention a setting's variable.
    """
    disabled = []
    if config.routes:
        lookup = ("route_lookup", "route_table")
        needs_lookup = has_redirects(config.routes) or template.uses("route_lookup")
        needed = lookup if needs_lookup else ("config.routes",)
        if not all(map(template.uses, needed)):
            is_mentioned = all(name in text for name in needed) or all(name in text for name in lookup)
            if not is_mentioned:
                raise ConfigError(
                    f"routes have no effect on the template: use {' and '.join(lookup)} {_SEE_EXAMPLE}, "
                    "or remove the routes"
                )
            disabled.append("[lb.routes]")
    for setting, key, variable, backend in _essential_settings(config):
        if template.uses_key(key, variable, backend):
            continue
        printed_by = key.printed_by or variable
        is_mentioned = printed_by in text or variable in text
        if key.is_secret or not is_mentioned:
            raise ConfigError(
                f"{setting} has no effect on the template: use {printed_by} {_SEE_EXAMPLE}, "
                "or remove the setting"
            )
        disabled.append(setting)
    return disabled


def unused_keys(config: RenderConfig, template: TemplateUse) -> list[str]:
    """Return the general settings that the operator has written, and that the `template` ignores."""
    names = list(config.written_keys)
    names += [name for name in ("health_check", "stats_auth") if getattr(config, name)]
    keys = keys_of(RenderConfig)
    unused = (name for name in dict.fromkeys(names) if not template.uses_key(keys[name], f"config.{name}"))
    return [name for name in unused if not template.uses(f"backend.{name}")]


def _essential_settings(config: RenderConfig) -> Iterator[tuple[str, Key, str, str | None]]:
    """Yield the name, declaration, variable and backend of each setting that a template must print."""
    general = keys_of(RenderConfig)
    if config.https:
        yield "[lb.https]", general["https"], "frontend.rules", None
    for variable in ("global_defaults", "backend.rules") if config.has_waits else ():
        yield "wait_for_server", general["wait_for_server"], variable, None
    for name, key in changed_keys_of(config).items():
        is_old_default = (name, config.health_check_interval) == ("health_check_interval", OLD_CHECK_INTERVAL)
        if key.is_essential and not is_old_default:
            yield name, key, f"config.{name}", None
    for backend, settings in config.backend.items():
        for name, key in changed_keys_of(settings).items():
            if not (key.is_derived or key.works_in_any_file):
                yield f"{name} in [lb.backend.{backend}]", key, f"backend.{name}", backend
