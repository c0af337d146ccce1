"""Rendering, verifying and parsing reuse earlier results, and give what they would give from scratch."""

from hashlib import sha256

import pytest
from hypothesis import given
from hypothesis import strategies as st

from gossip.errors import ConfigError
from lb.drift.digests import DIGEST_BYTES, servers_digest
from lb.haproxy.config.outline import Outline, differing_servers, outline
from lb.haproxy.config.parser import configured_servers, weights
from lb.haproxy.render import verify_output
from lb.haproxy.render.backend_settings import BackendSettings
from lb.haproxy.render.renderer import RenderConfig, Renderer, default_template
from lb.policy.plan import MAX_BACKENDS, Backend, Plan, PlanConfig, Registration, Server, make_plan

BACKENDS = ("web", "api")
SETTINGS = RenderConfig(
    backend={"api": BackendSettings(sticky_cookie="id", lines=("server own 10.9.9.9:1",))}
)
BUILT_IN = Renderer(SETTINGS)
EXPANDED_IN_FULL = Renderer(SETTINGS, default_template() + "{# a custom template #}")

registrations = st.builds(
    Registration,
    st.sampled_from(BACKENDS),
    st.sampled_from(("a", "b", "c", "d e")),
    st.sampled_from(("10.0.0.1", "fd00::1")),
    st.integers(1, 3),
    st.sampled_from((1, 100)),
)
plans = st.lists(registrations, unique_by=lambda each: each.key, max_size=6).map(
    lambda found: make_plan(found, PlanConfig(backends=BACKENDS)).plan
)
LINES = (
    *("backend web", "listen api", "peers p", "future-section x", "  balance first", "  # note", ""),
    *("  .if 1", "  .endif", "  server-template t 2 a.test:80", "  server # incomplete", "  server x"),
    *("  server a 10.0.0.1:80", "\tserver b [::1]:81 weight 5 # note", "server c a.test:80\r"),
    *("  server 'd' 10.0.0.4:80", '  server e "10.0.0.5:80" check'),
)
files = st.lists(st.sampled_from(LINES), unique=True).map(lambda lines: "\n".join(lines).encode())


def plan_of(*servers: Server, backend: str = "web") -> Plan:
    return Plan((Backend(backend, servers),))


@given(plans, plans)
def test_output_and_findings_do_not_depend_on_the_previous_plan(first, second):
    for plan, other in ((first, second), (second, first)):
        rendered = BUILT_IN.render(plan)
        assert rendered == EXPANDED_IN_FULL.render(plan)
        assert BUILT_IN.inspect(rendered.content, plan) == ()
        assert bool(BUILT_IN.inspect(rendered.content, other)) == (other != plan)


def test_built_in_template_rejects_an_unsafe_server_with_the_line():
    with pytest.raises(ConfigError, match=r"may not be printed.*\(line [1-9]"):
        BUILT_IN.render(plan_of(Server("a b", "a b", "web", "10.0.0.1", 80, 100, 1)))


def test_verification_remembers_a_limited_number_of_backends():
    for number in range(MAX_BACKENDS + 1):
        name = f"backend-{number}"
        plan = plan_of(Server("a", "a", name, "10.0.0.1", 80, 100, 1), backend=name)
        reference = f"backend {name}\n".encode()
        assert verify_output.inspect(reference + b"  server a 10.0.0.1:80\n", reference, plan) == ()
        assert len(verify_output._verified) <= MAX_BACKENDS


@given(files, files)
def test_outline_agrees_with_the_parser_whatever_came_before(earlier, content):
    before = Outline(earlier)
    parsed, fresh = Outline(content, [before]), Outline(content)
    assert parsed.addresses == {server.name: server for server in configured_servers(content)}
    lines = {name: line for backend in parsed.backends.values() for name, line in backend.lines.items()}
    assert {name: line.weight for name, line in lines.items()} == weights(content)
    assert (parsed.other_lines, differing_servers(parsed, fresh)) == (fresh.other_lines, set())
    changed = {name for name, _ in before.addresses.items() ^ parsed.addresses.items()}
    assert before.addresses.differing(parsed.addresses) == changed


@given(plans)
def test_digest_of_the_servers_is_the_one_that_earlier_releases_compute(plan):
    content = BUILT_IN.render(plan).content
    weight_of = weights(content)
    servers = sorted(
        (BACKENDS.index(each.name.backend), each.host, each.port, weight_of[each.name])
        for each in configured_servers(content)
    )
    assert servers_digest(content, BACKENDS) == sha256(repr(servers).encode()).digest()[:DIGEST_BYTES]


def test_unchanged_backend_is_not_parsed_again():
    first = b"backend web\n  server a 10.0.0.1:80\nbackend api\n  server b 10.0.0.2:80\n"
    before, after = outline(first), outline(first + b"  server c 10.0.0.3:80\n")
    assert after.backends["web"] is before.backends["web"]
    assert [name.server for name in differing_servers(before, after)] == ["c"]
