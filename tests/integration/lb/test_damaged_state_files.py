"""The parsers cope with unusual or truncated haproxy.cfg lines, and leave validation to HAProxy."""

from collections.abc import Callable
from contextlib import suppress

import pytest

from gossip.errors import ConfigError
from lb.haproxy.config.bind import listeners
from lb.haproxy.config.managed_block import BEGIN, END, extract_managed_lines, unmark_blocks
from lb.haproxy.config.parsed_config import parse_config
from lb.haproxy.config.parser import BLANK_DIGEST, configured_servers
from lb.haproxy.process.descriptor_limit import check_descriptor_limit
from lb.haproxy.render.managed_block_renderer import ManagedBlockRenderer
from lb.haproxy.render.render_config import RenderConfig
from lb.haproxy.sync.restore import listed_registrations
from lb.haproxy.sync.runtime_or_reload import find_change
from lb.haproxy.takeover.import_settings import import_settings
from lb.policy.plan import PlanConfig
from tests.integration.lb.haproxy.addresses import server_address

FILE = f"""global
    setenv GOSSIP_LB_MARKS {BLANK_DIGEST}
    stats socket /run/haproxy.sock level admin
    maxconn 100
    log ring@buffer local0
defaults base
    mode http
    timeout client 5s
defaults from base
    option redispatch
    default-server check inter 1s
frontend web
    bind *:80 name web
    use_backend web if TRUE
backend web from base
    balance roundrobin
    cookie SERVER insert
    http-request deny if FALSE
    .if defined(X)
    server a 10.0.0.1:80 weight 5
    .else
    server a app.internal:80 weight 5
    .endif
    server-template t 1-3 app.internal:80
    use-server a if TRUE
listen both
    bind :81
    server b 10.0.0.2:80 check
"""
LINES = FILE.splitlines()
CUT = sorted({(at, words) for at, line in enumerate(LINES) for words in range(1, len(line.split()))})
READERS: tuple[Callable[[bytes], object], ...] = (
    configured_servers,
    listeners,
    check_descriptor_limit,
    extract_managed_lines,
    unmark_blocks,
    lambda content: listed_registrations(content, PlanConfig()),
    lambda content: find_change(parse_config(FILE.encode()), parse_config(content)),
    lambda content: find_change(parse_config(content), parse_config(content + b" server c 10.0.0.3:80\n")),
    lambda content: import_settings(content, "/run/haproxy.sock"),
    lambda content: ManagedBlockRenderer(content, ["web"], RenderConfig()),
)


@pytest.mark.parametrize("read", READERS)
def test_line_truncated_after_any_token_is_parsed(read: Callable[[bytes], object]) -> None:
    for at, words in CUT:
        cut = " ".join(LINES[at].split()[:words])
        for line in (cut, f"{BEGIN}\n{cut}\n{END}"):
            with suppress(ConfigError):  # a clear error for the operator is an acceptable result
                read("\n".join((*LINES[:at], line, *LINES[at + 1 :], "")).encode())


def test_quotes_and_address_families_are_not_part_of_names_and_addresses() -> None:
    content = rb"""
backend "web"
    server 'a' "ipv4@10.0.0.1:80" weight 7
    server b\-1 ipv6@[fd00::1]:80
    server c "${HOST}:80"
"""
    assert configured_servers(content) == (
        server_address("a", "10.0.0.1", 80),
        server_address("b-1", "fd00::1", 80),
        server_address("c", None, 80),
    )
    assert parse_config(content).servers[server_address("a", None, 0).name].weight == 7
