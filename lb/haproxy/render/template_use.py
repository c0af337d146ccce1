"""Finds the settings that a custom template ignores. No I/O.

A template's text proves nothing, because a loop may be commented out. So the template is rendered with
another value of a variable. The template uses a list if the lines that HAProxy reads then differ. A single
value may equal the template's own default, so it is replaced by a `_Tripwire`, which detects any reading.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from typing import Any, NoReturn

from gossip.errors import ConfigError
from lb.haproxy.config.parser import BACKEND_SECTIONS, split_words
from lb.haproxy.render.render_config import RenderConfig
from lb.haproxy.render.routes import NO_ROUTE, is_url
from lb.haproxy.render.table_key import Key, changed_keys_of, keys_of
from lb.policy.plan import Backend, Plan, Server

_SEE_EXAMPLE = "in your template (see 'gossip-lb template' for an example)"
_LOOKUP = ("route_lookup", "route_table")

Variables = Mapping[str, Any]


def sample_plan(config: RenderConfig, backends: Iterable[str]) -> Plan:
    """Return a plan with one server in each of `backends`, and in each backend that the settings name."""
    names = {*backends, *config.backend}
    names.update(frontend.backend for frontend in config.frontends)
    names.update(route.backend for route in config.routes if not is_url(route.backend))
    names.discard(NO_ROUTE)
    if not names:
        names.add("web")
    servers = (Server("sample", "sample", name, "10.0.0.1", 80, 1, 1) for name in sorted(names))
    return Plan(tuple(Backend(server.backend, (server,)) for server in servers))


class TemplateUse:
    """Tells which `variables` the template `text` uses. Raises `ConfigError` if `render` fails with them."""

    def __init__(self, text: str, render: Callable[[Variables], str], variables: Variables) -> None:
        self.text, self._render, self._variables = text, render, variables
        self._usual = self._lines(variables)
        self._tripped: set[str] = set()  # the variables whose other value has failed the rendering
        self._changed_sections: dict[str, set[str]] = {}  # for the other variables that were tried

    def uses(self, variable: str, backend: str | None = None) -> bool:
        """Return whether `variable`, such as ``backend.lines``, affects the file, or a `backend` section."""
        if variable not in self._tripped and variable not in self._changed_sections:
            self._try_other_value(variable)
        if variable in self._tripped:
            return True
        changed = self._changed_sections[variable]
        return bool(changed) if backend is None else backend in changed

    def has(self, variable: str) -> bool:
        """Return whether the template uses `variable`, or names it in lines that are disabled."""
        return variable in self.text or self.uses(variable)

    def uses_key(self, key: Key, variable: str, backend: str | None = None) -> bool:
        """Return whether the template prints the value of `key`, or the lines that gossip-lb makes of it."""
        return any(self.uses(name, backend) for name in (key.printed_by, variable) if name)

    def _try_other_value(self, variable: str) -> None:
        try:
            other = self._lines(_with_other_value(self._variables, variable))
        except ConfigError:  # the usual value renders, so the template must have read the other value
            self._tripped.add(variable)
        else:
            names = {*self._usual, *other}
            self._changed_sections[variable] = {n for n in names if self._usual.get(n) != other.get(n)}

    def _lines(self, variables: Variables) -> dict[str, list[tuple[str, ...]]]:
        """Return the words of each rendered line, by the name of the last backend section above that line."""
        lines: dict[str, list[tuple[str, ...]]] = {}
        backend = ""
        for words in filter(None, map(split_words, self._render(variables).splitlines())):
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


class _Tripwire:
    """A value that fails the rendering if the template prints, tests or compares it."""

    def _fail(self, *_: object) -> NoReturn:
        raise TypeError("the template reads this value")

    __bool__ = __eq__ = __hash__ = __str__ = _fail


def _other_value(value: object) -> object:
    if isinstance(value, dict):
        return {} if value else {"x": "x"}
    if isinstance(value, list | tuple):
        return () if value else ("x",)
    return _Tripwire()


def check_support(config: RenderConfig, template: TemplateUse) -> None:
    """Raise `ConfigError` if `template` ignores a password, or does not even mention an essential setting."""
    if template.uses("frontend.binds") and not template.has("frontend.rules"):
        raise ConfigError(f"clients could forge X-Forwarded-For: use frontend.rules {_SEE_EXAMPLE}")
    if config.routes and not all(map(template.has, _LOOKUP)):
        advice = f"use {' and '.join(_LOOKUP)} {_SEE_EXAMPLE}, or remove the routes"
        raise ConfigError(f"routes have no effect on the template: {advice}")
    has_cookie = config.sticky_cookie or config.page_cookie
    has_backend_cookie = any(table.sticky_cookie or table.page_cookie for table in config.backend.values())
    if (has_cookie or has_backend_cookie) and not template.has("backend.affinity_lines"):
        raise ConfigError(
            f"retries would ignore a client's cookie: use backend.affinity_lines {_SEE_EXAMPLE}"
        )
    for setting, key, variable, backend in _essential_settings(config):
        printed_by = key.printed_by or variable
        is_mentioned = printed_by in template.text or variable in template.text
        if is_mentioned and not key.is_secret:
            continue  # the operator may disable its lines, which `unused_keys` reports
        if not template.uses_key(key, variable, backend):
            advice = f"use {printed_by} {_SEE_EXAMPLE}, or remove the setting"
            raise ConfigError(f"{setting} has no effect on the template: {advice}")


def unused_keys(config: RenderConfig, template: TemplateUse) -> list[str]:
    """Return the settings that the operator has written, and that the `template` ignores."""
    unused = []
    if config.routes and not all(map(template.uses, _LOOKUP)):
        unused.append("[lb.routes]")
    for setting, key, variable, backend in _essential_settings(config):
        if not template.uses_key(key, variable, backend):
            unused.append(setting)
    for backend in config.backend:
        settings = config.settings_of(backend)
        has_headers = settings.health_check and settings.check_request.headers
        if has_headers and not template.uses("backend.check_rules", backend):
            unused.append(f"health_check_host or health_check_https in [lb.backend.{backend}]")
    names = list(config.written_keys)
    names += [name for name in ("health_check", "stats_auth") if getattr(config, name)]
    keys = keys_of(RenderConfig)
    for name in names:
        is_used = template.uses_key(keys[name], f"config.{name}") or template.uses(f"backend.{name}")
        if not is_used:
            unused.append(name)
    return list(dict.fromkeys(unused))


def _essential_settings(config: RenderConfig) -> Iterator[tuple[str, Key, str, str | None]]:
    """Yield the name, declaration, variable and backend of each setting that a template must print."""
    general = keys_of(RenderConfig)
    if config.https:
        yield "[lb.https]", general["https"], "frontend.rules", None
    for variable in ("global_defaults", "backend.rules") if config.has_waits else ():
        yield "wait_for_server", general["wait_for_server"], variable, None
    for name, key in changed_keys_of(config).items():
        if key.is_essential:
            yield name, key, f"config.{name}", None
    for backend, settings in config.backend.items():
        for name, key in changed_keys_of(settings).items():
            if not (key.is_derived or key.works_in_any_file):
                yield f"{name} in [lb.backend.{backend}]", key, f"backend.{name}", backend
