"""The agent's part of ``--print-config``."""

import os
from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

import msgspec

from gossip.agent.config.settings import AgentConfig
from gossip.agent.config.sources import agent_sources
from gossip.settings.dump import explain
from gossip.settings.merge import Merged, merge
from gossip.settings.source import Source


def explain_agent(
    merged: Merged[AgentConfig],
    overrides: Mapping[str, object],
    config_files: Sequence[Path],
    embedded: Sequence[Source] | None = None,
) -> Iterator[str]:
    """Yield the lines for `merged`, which was loaded from `overrides`, `config_files` and the environment."""
    config, origins = merged
    if not config.tags_file:
        # Services have been converted to tags, so their origins count as origins of the tags.
        tag_origins = (*origins.get("tags", ()), *origins.get("services", ()))
        return explain(Merged(config, {**origins, "tags": tag_origins}))
    # `tags` and `tags_file` exclude each other, so the services cannot be printed as tags.
    sources = agent_sources(overrides, config_files, os.environ, embedded)
    services = merge(AgentConfig, sources).config.services
    config = msgspec.structs.replace(config, services=services)
    return explain(Merged(config, {**origins, "tags": (config.tags_file,)}), derived=("tags",))
