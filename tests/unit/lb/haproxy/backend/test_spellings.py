"""An edit of a template that means nothing to HAProxy changes no decision."""

import re
from itertools import groupby

import msgspec
import pytest
from hypothesis import assume, given, settings
from hypothesis import strategies as st

from gossip.errors import ConfigError
from lb.haproxy.backend.traits import read_rules, read_traits
from lb.haproxy.config.line_values import line_value
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.render.render_config import RenderConfig
from lb.haproxy.render.renderer import Renderer, default_template
from lb.haproxy.takeover.import_settings import import_settings
from lb.policy.traffic.inputs import Eject
from tests.support.rendering import BACKENDS, RELEASED_TEMPLATE, generate, plan_of

TIMES = {
    "srvtcpka-idle 1s": ("srvtcpka-idle 1000ms", "srvtcpka-idle 1", "srvtcpka-idle '1s'"),
    "srvtcpka-intvl 1s": ("srvtcpka-intvl 1000000us", "srvtcpka-intvl 1"),
    "fastinter 50ms": ("fastinter 50", "fastinter 50000us"),
    "downinter 500ms": ("downinter 500",),
}
IS_OPTION = re.compile(
    r"    (timeout \S+ \{\{ config|option |retr|srvtcpka|default-server inter .* fall|load-server)"
)
"""Matches the lines of ``defaults`` whose order has no effect."""
PLAN = plan_of(BACKENDS)


def with_shuffled_words(line, random):
    """Reorder the failures of ``retry-on``, the methods of an ACL, or the options of ``default-server``."""
    if found := re.fullmatch(r"(    retry-on|    acl idempotent method) (.*)", line):
        words = found[2].split()
    elif found := re.fullmatch(r"(    default-server) (inter .* fall .*)", line):
        words = re.findall(r"\S+ (?:\{\{.*?\}\}|\S+)", found[2])
    else:
        return line
    return " ".join((found[1], *random.sample(words, len(words))))


def respelled(template, random):
    lines = [line for line in template.splitlines() if not line.startswith("    #")]
    reordered = []
    for is_option, group in groupby(lines, lambda line: bool(IS_OPTION.match(line))):
        block = list(group)
        reordered += random.sample(block, len(block)) if is_option else block
    text = "".join(f"{with_shuffled_words(line, random)}\n" for line in reordered)
    for time, others in TIMES.items():
        assert time in text
        text = text.replace(time, random.choice((time, *others)))
    return text


def decisions(config, template):
    """Return the lines that gossip-lb has added to the template's own, and what the daemon reads back."""
    running = parse_config(Renderer(config, template).render(PLAN))
    sections = (each for each in running.sections if each.keyword in ("backend", "listen"))
    lines = [line.directive for each in sections for line in each.lines]
    added = [line for line in lines if not line.startswith("acl idempotent method ")]
    traits = [read_traits(running, name) for name in BACKENDS]
    return added, traits, read_rules(running, dict.fromkeys(BACKENDS, Eject.FAILING))


@settings(max_examples=40, deadline=None)
@given(seed=st.integers(0, 10**6), random=st.randoms(use_true_random=True))
def test_order_and_units_change_no_decision(seed, random):
    given = generate(seed)
    assume("file" not in given)
    template = RELEASED_TEMPLATE.read_text() if given["is_released_template"] else default_template()
    try:
        config = msgspec.convert(given["settings"], RenderConfig)
        expected = decisions(config, template)
    except ConfigError:
        assume(False)
    assert decisions(config, respelled(template, random)) == expected


@pytest.mark.parametrize(
    ("old", "new", "keys"),
    [
        ("srvtcpka-idle 1s", "srvtcpka-idle 1000ms", {}),
        ("fastinter 50ms", "fastinter 50", {"sticky_cookie": "S"}),
        ("conn-failure empty-response", "empty-response conn-failure", {"page_cookie": "P"}),
        ("GET HEAD", "HEAD GET", {"page_cookie": "P"}),
        ("{{ config.timeout_connect }}", "4000", {"sticky_cookie": "S", "wait_for_server": "30s"}),
    ],
)
def test_known_spelling_changes_no_decision(old, new, keys):
    config = RenderConfig(**{"wait_for_server": "30s" if "page_cookie" in keys else ""} | keys)
    assert old in default_template()
    assert decisions(config, default_template().replace(old, new)) == decisions(config, default_template())


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("srvtcpka-idle 1", "srvtcpka-idle 1ms"),
        ("timeout connect 4", "timeout connect 4s"),
        ("timeout connect 4s", "timeout queue 4s"),
        ("retry-on conn-failure", "retry-on conn-failure 503"),
        ("acl a method GET", "acl b method GET"),
        ("option redispatch 1", "option redispatch -1"),
    ],
)
def test_lines_with_different_meanings_differ(first, second):
    assert line_value(first.split()) != line_value(second.split())


def test_take_over_recognizes_a_default_in_any_spelling():
    lines = b"defaults\n mode http\n retry-on empty-response conn-failure\n srvtcpka-idle 1000ms\n"
    imported = import_settings(lines, "")
    assert (imported.carried.defaults_lines, imported.lost) == ((), ())
