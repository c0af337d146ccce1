"""Each number that the manual promises is a literal here, next to the manual's words and the constant.

Most tests import the product's constants, so they pass with any value. The generated reference pages have
their own tests.
"""

from pkgutil import resolve_name

import pytest

from tests.support.paths import ROOT

MIB = 2**20
PROMISES = {
    "reference/deploys.md": [
        ("follows up to 20 redirects", "gossip.deploy_host.redirects:MAX_REDIRECTS", 20),
        ("A soak needs 20 responses", "gossip.drain.thresholds:MIN_SOAK_RESPONSES", 20),
        ("waits up to 60 s longer", "gossip.deploy.soak:MAX_EXTENSION", 60),
        ("served well there for 30 s", "lb.queries.release_history:PROVING_TIME", 30),
        ("gone for five minutes", "lb.queries.backend_hosts:REBOOT_TIME", 300),
        ("its agent is down for 30 s", "lb.queries.backend_hosts:ABSENT_TIME", 30),
        ("After 10 s, a deploy continues", "gossip.deploy.balancers:ABSENT_AFTER", 10),
        ("waits 3 s before and after", "gossip.drain.protocol:SCRIPT_TIME", 3),
    ],
    "concepts.md": [("A vanished host has 0.5 s", "lb.policy.rules:VANISHED_TIME", 0.5)],
    "design/decisions.md": [("to up to 256 members", "gossip.swim.config:MAX_RECIPIENTS", 256)],
    "serf-compatibility.md": [("The fourth closes", "gossip.agent.ipc.connection:MAX_WRONG_TOKENS", 3)],
    "reference/failures.md": [
        ("new connections for 21 s", "lb.policy.traffic.vanished:CLOSE_AFTER", 21),
        ("waits another 8 s", "lb.policy.rules:SESSION_TIME", 8),
        ("8 s after its agent has left", "lb.policy.last_servers:MAX_HANDOVER_TIME", 8),
        ("tried again after 10, 20 and 40 s", "lb.policy.traffic.ejection:BACKOFF.initial", 10),
        ("and then every minute", "lb.policy.traffic.ejection:BACKOFF.maximum", 60),
        ("hangs for a minute", "lb.haproxy.failover.watchdog:HEARTBEAT_TIMEOUT", 60),
        ("they are kept for 30 s", "lb.policy.traffic.busy:MAX_UNREACHABLE_TIME", 30),
        ("if there are more than 250", "lb.haproxy.api.deletion:MAX_KEPT", 250),
        ("has lasted for more than 5 s", "lb.policy.server_set:WARN_AFTER", 5),
        ("After 5 minutes, the dead servers", "lb.policy.partition:RECENT_FAILURE_TIME", 300),
    ],
    "reference/haproxy.md": [
        ("the first 5 s of a drain", "lb.policy.page_drains:GRACE_PERIOD", 5),
    ],
    "reference/limits.md": [
        ("Members | 16,384", "gossip.swim.config:SwimConfig().max_members", 16_384),
        ("User event | 512 bytes", "gossip.serf.config:SerfConfig().user_event_size_limit", 512),
        ("a query | 1,024 bytes", "gossip.serf.config:SerfConfig().query_size_limit", 1024),
        ("a query | 1,024 bytes", "gossip.serf.config:SerfConfig().query_response_size_limit", 1024),
        ("4,096 each of intents", "gossip.serf.config:SerfConfig().max_queue_depth", 4096),
        ("Servers in one backend | 1,000", "lb.policy.plan:PlanConfig().max_servers_per_backend", 1000),
        ("512 bytes each", "gossip.wire.messages:MAX_NAME_BYTES", 512),
        ("512 bytes each", "gossip.wire.messages:MAX_META_BYTES", 512),
        ("20 % per member", "gossip.agent.node.rate_limit:MEMBER_SHARE", 0.2),
        ("20 % per member or other host", "gossip.agent.node.rate_limit:UNKNOWN_HOST_SHARE", 0.2),
        ("40 % for all non-members", "gossip.agent.node.rate_limit:ALL_UNKNOWN_HOSTS_SHARE", 0.4),
        ("TCP streams | 128", "gossip.agent.node.streams:MAX_INCOMING_STREAMS", 128),
        ("at most 64 from one address", "gossip.agent.node.streams:MAX_STREAMS_PER_SOURCE", 64),
        ("IPC clients | 128", "gossip.agent.ipc.server:MAX_CONNECTIONS", 128),
        ("HTTP clients | 64", "gossip.agent.http.app:MAX_CONNECTIONS", 64),
        ("at most 48 from one address", "gossip.agent.http.app:MAX_CONNECTIONS_PER_SOURCE", 48),
        ("`--check-assets` | 2 MiB", "gossip.deploy_host.http_response:MAX_PAGE_BYTES", 2 * MIB),
        ("100 files", "gossip.deploy_host.page_check:MAX_ASSETS", 100),
        ("(`--docker`) | 1,024", "gossip.agent.docker.containers:MAX_CONTAINERS", 1024),
        ("15,000 bytes", "lb.haproxy.config.pages:MAX_PAGE_BYTES", 15_000),
        ("`gossip-lb drain` | 200", "lb.peers.drain_store:MAX_DRAINS", 200),
        ("`rollback` | 50", "lb.haproxy.files.history:MAX_FILES", 50),
        ("10 MiB together", "lb.haproxy.files.history:MAX_FILES_BYTES", 10 * MIB),
        ("at least 500 changes", "lb.haproxy.files.history:MAX_ENTRIES", 500),
        ("warn from 90%", "lb.status.connections:NEARLY_FULL", 0.9),
        ("Jinja2 template | 1 MiB", "gossip.system.safe_read:MAX_FILE_BYTES", MIB),
        ("next to it | 4 MiB", "lb.haproxy.files.swap:MAX_CONFIG_BYTES", 4 * MIB),
        ("next to it | 4 MiB", "lb.state_files.state_file:MAX_STATE_BYTES", 4 * MIB),
        ("Backends | 64", "lb.policy.plan:MAX_BACKENDS", 64),
        ("one backend | 500", "lb.haproxy.render.values:MAX_CARRIED_LINES", 500),
        ("`proxy_protocol_from` | 1,000 each", "lb.haproxy.render.routes:MAX_ROUTES", 1000),
        ("`proxy_protocol_from` | 1,000 each", "lb.haproxy.render.https:MAX_TRUSTED_PROXIES", 1000),
        ("`basic_auth_paths` | 100 each", "lb.haproxy.render.basic_auth:MAX_ENTRIES", 100),
        ("1,024 characters", "lb.haproxy.render.routes:MAX_PATH", 1024),
        ("5 at once", "lb.certificates.automatic.scheduler:MAX_TASKS", 5),
        ("300 in 3 hours", "lb.certificates.automatic.scheduler:MAX_ORDERS", 300),
        ("300 in 3 hours", "lb.certificates.automatic.scheduler:ORDER_WINDOW", 3 * 3600),
        ("retries stop at 200", "lb.certificates.automatic.scheduler:MAX_ORDERS_FOR_RETRIES", 200),
        ("are ordered | 500", "lb.certificates.decisions:MAX_CERTIFICATES", 500),
        ("key file | 64 KiB", "lb.certificates.store:MAX_PEM_BYTES", 64 * 1024),
    ],
    "howto/containers.md": [
        ("5 s after its stop timeout", "gossip.agent.docker.containers:STOP_MARGIN", 5),
    ],
    "howto/containers-own-image.md": [
        ("until 32 MiB are free", "gossip.run.supervisor:AGENT_MEMORY", 32 * MIB),
    ],
    "howto/event-handlers.md": [
        ("1 s without changes", "gossip.agent.coalesce:QUIET", 1),
        ("at most 3 s", "gossip.agent.coalesce:PERIOD", 3),
        ("(60 s)", "gossip.agent.event_handlers.scripts:DEFAULT_TIME_LIMIT", 60),
    ],
    "howto/operate-an-agent.md": [
        ("up to 7.5 s", "gossip.agent.config.settings:LEAVE_TIMEOUT", 7.5),
        ("again every 5 s", "gossip.agent.node.seed_checks:CHECK_INTERVAL", 5),
        ("buffers up to 1 MiB", "gossip.serving.log.writer:MAX_QUEUED_BYTES", MIB),
    ],
    "howto/operate-haproxy.md": [
        ("the last 15 s", "gossip.drain.thresholds:WINDOW", 15),
        ("at least 3 errors", "gossip.drain.thresholds:MIN_ERRORS", 3),
        ("an error rate of 5%", "gossip.drain.thresholds:MIN_ERROR_SHARE", 0.05),
        ("give up on 90%", "gossip.drain.thresholds:MIN_ABANDONED_SHARE", 0.9),
        ("2 s longer than usual", "gossip.drain.thresholds:OVERLOAD_DELAY", 2),
        ("serves nothing for 5 s", "gossip.drain.thresholds:SILENCE_TIME", 5),
        ("grown by 2.5 s worth", "gossip.drain.thresholds:BACKLOG_TIME", 2.5),
    ],
    "howto/wait-for-server.md": [
        ("within 3.5 s of a leave", "lb.policy.rules:STOP_TIME", 3.5),
        ("the first 15 s", "lb.policy.plan:DEFAULT_WAIT", 15),
        ("that time is 30 s", "lb.policy.traffic.busy:MAX_UNREACHABLE_TIME", 30),
        ("more than 20 s", "lb.haproxy.backend.waiting.plan:MAX_DEFAULT_WAIT", 20),
    ],
}
"""For each page below docs/: its words, the constant, and the value in seconds, bytes or items."""


def value_of(name):
    """Return the constant ``module:NAME``, or the default ``module:Class().field``."""
    owner, _, field = name.partition("().")
    return getattr(resolve_name(owner)(), field) if field else resolve_name(name)


@pytest.mark.parametrize("page", PROMISES)
def test_manual_still_makes_each_promise(page):
    text = " ".join((ROOT / "docs" / page).read_text().split())
    assert [words for words, _, _ in PROMISES[page] if words not in text] == []


@pytest.mark.parametrize("page", PROMISES)
def test_product_has_the_promised_numbers(page):
    promised = {constant: value for _, constant, value in PROMISES[page]}
    assert {constant: value_of(constant) for constant in promised} == promised
