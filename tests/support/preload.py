"""What `tests.support.forked` imports once for all programs, including common lazy imports."""

import gc
from importlib import import_module

from lb.haproxy.render.renderer import default_template
from lb.haproxy.render.sandbox import compile_template

for name in (
    "gossip.serving.http_server",
    "gossip.agent.http.app",
    "gossip.agent.ipc.connection",
    "gossip.agent.service",
    "gossip.cli.commands",
    "gossip.cli.commands.agent",
    "gossip.cli.commands.deploy",
    "gossip.cli.commands.members",
    "gossip.deploy.deploy",
    "gossip.deploy_host.real_host",
    "http.server",
    "lb.cli.check",
    "lb.cli.program",
    "lb.cli.api_client",
    "lb.cli.format_status",
    "lb.cli.serve",
    # A forked process starts in functions of these modules, and would import them each time.
    "tests.support.forked",
    "tests.support.site",
):
    import_module(name)
compile_template(default_template())  # the result is cached, and each gossip-lb needs it
gc.collect()
gc.freeze()  # otherwise garbage collection in the forked programs would write to shared memory pages
