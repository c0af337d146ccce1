"""Converts the tables below ``[lb]`` in the settings file. Each function raises ValueError for bad input."""

import msgspec

from gossip.settings.conversion import convert_table
from gossip.settings.lenient import bare
from lb.haproxy.render.backend_settings import BackendSettings
from lb.haproxy.render.https import HttpsSettings
from lb.haproxy.render.render_config import RenderConfig


def parse_backend_tables(value: object) -> dict[str, BackendSettings]:
    """Return the settings in the tables ``[lb.backend.NAME]``, by the backend's name."""
    if not isinstance(value, dict) or not all(isinstance(table, dict) for table in value.values()):
        raise ValueError("expected tables such as [lb.backend.web] (to name the backends, set backends)")
    tables = {}
    for name, table in value.items():
        try:
            tables[name] = convert_table(table, BackendSettings)
        except ValueError as error:
            raise ValueError(f"{name!a:.70}: {error}") from None
        if tables[name].tcp_listen == ():
            raise ValueError(f'{name!a:.70}: tcp_listen is empty: write it like [":6379"]')
    return tables


def parse_haproxy_table(value: object) -> RenderConfig:
    """Return the settings in the table ``[lb.haproxy]``, together with the keys that it has."""
    if isinstance(value, RenderConfig):
        return value
    table = value if isinstance(value, dict) else {}
    if "written_keys" in table:
        raise ValueError("unknown key 'written_keys'")
    values = {key: bare(entry) if isinstance(entry, str) else entry for key, entry in table.items()}
    config = convert_table(values or value, RenderConfig)
    return msgspec.structs.replace(config, written_keys=tuple(sorted(table)))


def parse_https_table(value: object) -> HttpsSettings:
    """Return the settings in the table ``[lb.https]``."""
    return convert_table(value, HttpsSettings)
