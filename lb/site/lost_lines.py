"""Finds the frontend lines that a start would remove from a generated haproxy.cfg."""

import re
from collections.abc import Iterator

from lb.haproxy.config.parser import WAIT_NAME, sections
from lb.haproxy.files.origin import FileOnDisk
from lb.haproxy.render.https import is_https_line
from lb.haproxy.render.routes import KEY_PREFIX, VARIABLE_PREFIX
from lb.haproxy.render.waiting import NEEDS_RESPONSE
from lb.policy.plan import make_plan
from lb.site.model import Site

_ROUTE_SAMPLE = re.compile(r"\{ \S+(?= -m (?:str|end|beg) )")
"""The start of a route's condition, up to the end of its sample expression."""


def lost_frontends(site: Site, found: FileOnDisk) -> tuple[str, ...]:
    """Return the frontend lines in `found` that came from another template, or from other settings."""
    config, content = site.settings, found.generated_content
    if content is None or config.template or site.mode.keeps_existing_lines:
        return ()
    kept = {key for key, _ in _frontend_lines(site.renderer.render(make_plan((), site.plan).plan))}
    # Earlier versions and custom templates write each route as a rule of its own.
    kept |= {_route_rule_key(f"use_backend {r.backend} if {r.short_condition}") for r in config.render.routes}
    lost = (line for key, line in _frontend_lines(content) if key not in kept)
    # The lines for HTTPS depend on the certificates, which change without the settings.
    return tuple(line for line in lost if not (config.https_listen and is_https_line(line)))


def _frontend_lines(content: bytes) -> Iterator[tuple[str, str]]:
    """Yield a key and a description for each frontend line. Keys ignore how a version implements routes."""
    for section in sections(content):
        is_frontend = section.keyword in ("frontend", "listen") and section.name != WAIT_NAME
        for line in section.lines if is_frontend else ():
            text = " ".join(line.words)
            described = f"{section}: {text}"
            if text.startswith(KEY_PREFIX):
                yield text, text
            elif text.startswith("use_backend ") and _ROUTE_SAMPLE.search(text):
                yield _route_rule_key(text), described
            elif VARIABLE_PREFIX not in text and not text.startswith(".") and NEEDS_RESPONSE not in text:
                yield described, described


def _route_rule_key(rule: str) -> str:
    return _ROUTE_SAMPLE.sub("{", rule)
