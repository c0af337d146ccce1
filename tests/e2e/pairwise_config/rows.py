"""The combinations of settings for one seed, and the combinations that the programs correctly reject."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterator, Mapping
from itertools import islice
from pathlib import Path
from random import Random
from tempfile import TemporaryDirectory

from gossip.agent.config.settings import AgentConfig
from gossip.errors import ConfigError
from gossip.settings.setting import settings_of
from lb.haproxy.files.origin import FileOnDisk
from lb.haproxy.render.values import check_one_cookie
from lb.settings.config import LbConfig
from lb.settings.loader import explained_agent_config, load_lb_config
from lb.site.load import prepare_site
from tests.e2e.pairwise_config.covering import Row, covering_rows
from tests.e2e.pairwise_config.program import Settings, filled, write_files
from tests.e2e.pairwise_config.values import all_values

IMPLIED: Mapping[str, Settings] = {
    "agent.mdns_interface": {"agent.discover": "shop"},
    "agent.record_dir": {"agent.record": True},
    "agent.rejoin_after_leave": {"agent.snapshot_path": "{dir}/snapshot"},
    "agent.http_names": {"agent.http": "{host}"},
    "agent.http_auth": {"agent.http": "{host}"},
}
"""Settings that are invalid or meaningless without another setting, which is then added as well."""


class Combinations:
    """All rows for a seed, in order, and the pairs that were rejected while generating them."""

    def __init__(self, seed: int) -> None:
        self._values = all_values()
        self._random = Random(seed)
        self.refused: dict[tuple[str, ...], tuple[Settings, str]] = {}
        """Mutually exclusive settings, with their values and the error message."""

    def rows(self, most: int) -> list[tuple[Settings, int]]:
        """Return the first `most` rows, each with the number of pairs that are still missing after it."""
        return list(islice(self._rows(), most))

    def _rows(self) -> Iterator[tuple[Settings, int]]:
        sizes = {name: len(values) + 1 for name, values in self._values.items()}
        with TemporaryDirectory() as folder:
            write_files(Path(folder), {})

            def allows(row: Row) -> bool:
                settings = self._settings(row)
                latest = {name.partition(".")[0] for name in list(row)[-1 if len(row) > 2 else 0 :]}
                reason = refusal(filled(settings, Path(folder)), latest)
                if reason:
                    named = {
                        name: value for name, value in settings.items() if _is_named(name, value, reason)
                    }
                    self.refused.setdefault(tuple(named), (named, reason))
                return not reason

            for row, missing in covering_rows(sizes, self._random, allows):
                yield self._settings(row), missing

    def _settings(self, row: Row) -> Settings:
        """Return the settings that are given in `row`, in the order of their declaration."""
        given = {name: values[row[name] - 1] for name, values in self._values.items() if row.get(name)}
        for name in list(given):
            given = IMPLIED.get(name, {}) | given
        return given


def refusal(settings: Settings, parts: Collection[str] = ("agent", "lb")) -> str:
    """Return why ``gossip-lb run`` rejects these settings, or "". Only `parts` are checked."""
    try:
        if "agent" in parts:
            explained_agent_config({"node_name": "lb"} | _part(settings, "agent"), (), {})
        if set(parts) & {"lb", "haproxy"}:
            check_one_cookie(settings.get("haproxy.sticky_cookie"), settings.get("haproxy.page_cookie"))
            config = load_lb_config(_part(settings, "lb"), None, {})
            if config.template and config.read_plain_template() is not None:
                prepare_site(config, FileOnDisk(None, None))
    except ConfigError as error:
        return str(error)
    return ""


def _is_named(name: str, value: object, text: str) -> bool:
    """Return whether `text` mentions the setting by its key, its flag or its value."""
    part, _, key = name.partition(".")
    flag = (
        settings_of(AgentConfig if part == "agent" else LbConfig)[key].setting.flag
        if part != "haproxy"
        else ""
    )
    shown = Path(value).name if isinstance(value, str) else ""
    return any(
        re.search(rf"(?<![\w-]){re.escape(word)}(?![\w-])", text) for word in (key, flag, shown) if word
    )


def _part(settings: Settings, prefix: str) -> dict[str, object]:
    return {name.partition(".")[2]: value for name, value in settings.items() if name.startswith(prefix)}
