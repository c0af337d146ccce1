"""Format the effective configuration as TOML for ``--print-config``, with the origin of each value.

Used as a settings file, the output means the same as its sources, except that it contains no secrets.
"""

from collections.abc import Container, Iterator

from msgspec import Struct, to_builtins

from gossip.settings.duration import duration_text
from gossip.settings.merge import C, Merged
from gossip.settings.setting import Implied, settings_of
from gossip.text.toml_writer import inline_text

HIDDEN = "(secret)"
"""Replaces a secret inside a table. Leaving the key out would make a copy of the output unprotected."""


def explain(merged: Merged[C], derived: Container[str] = ()) -> Iterator[str]:
    """Yield a line for each setting.

    Secrets and unset settings become comments. So do `Implied` values and the settings named in `derived`,
    because setting them explicitly would change the meaning.
    """
    for name, item in settings_of(type(merged.config)).items():
        origins = merged.origins.get(name)
        value = getattr(merged.config, name)
        origin = ", ".join(origins) if origins else "default"
        if item.setting.is_secret:
            yield f"# {name} is set  # {origin}" if value else f"# {name} is not set"
        elif value is None or (item.setting.is_table and not origins):
            yield f"# {name} is not set"
        else:
            comment = "# " if isinstance(value, Implied) or name in derived else ""
            yield f"{comment}{name} = {inline_text(_without_none(_to_builtins(value)))}  # {origin}"


def _to_builtins(value: object) -> object:
    """Return `value` as lists, dicts and strings; a Struct becomes a dict of its non-default fields."""
    if isinstance(value, Struct):
        defaults = type(value)()
        fields = {name: getattr(value, name) for name in value.__struct_fields__}
        written = fields.pop("written_keys", ())  # keys that the user set, possibly to their defaults
        return {
            name: HIDDEN if settings_of(type(value))[name].setting.is_secret else _to_builtins(field)
            for name, field in fields.items()
            if name in written or field != getattr(defaults, name)
        }
    if isinstance(value, dict):
        return {key: _to_builtins(entry) for key, entry in value.items()}
    if isinstance(value, str):
        return str(value)  # msgspec does not accept a subclass
    return to_builtins(value, enc_hook=duration_text)


def _without_none(value: object) -> object:
    """Remove None from tables at any depth, because TOML cannot express it."""
    if isinstance(value, dict):
        return {key: _without_none(entry) for key, entry in value.items() if entry is not None}
    if isinstance(value, list | tuple):
        return [_without_none(entry) for entry in value]
    return value
