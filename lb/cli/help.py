"""The command table of ``gossip-lb``, and how its help groups the flags."""

from gossip.cli.agent_help import CLUSTER_OPTIONS, OTHER_AGENT_OPTIONS
from gossip.cli.help import UNLISTED, CommandTable, OptionGroups

ENVIRONMENT_PREFIX = "GOSSIP_LB_"
"""Repeated from `lb.settings.loader`, which is too slow to import before ``run`` has started HAProxy."""

COMMAND_TABLE: CommandTable = {
    "Run": {
        "run": "Run the load balancer on this host",
        "check": "Check that the load balancer can run on this host",
        "demo": "Watch HAProxy follow a local cluster under load",
    },
    "Inspect": {
        "status": "Show how clients are served, and the state of every server",
        "plan": "Preview the next change to haproxy.cfg",
        "history": "List past changes to haproxy.cfg",
        "diff": "Show what a change did to haproxy.cfg",
    },
    "Operate": {
        "reload": "Apply changed settings, and report the result",
        "drain": "Stop traffic to a member until 'undrain'",
        "undrain": "Resume traffic to a member after 'drain'",
        "freeze": "Stop updating HAProxy until 'unfreeze'",
        "rollback": "Restore an earlier haproxy.cfg and freeze",
        "unfreeze": "Resume updates after 'freeze' or 'rollback'",
    },
    "Uninstall": {
        "stop-haproxy": "Stop the HAProxy that gossip-lb started",
        "unmark": "Stop managing haproxy.cfg and keep its servers",
    },
    "Tools": {
        "template": "Print the built-in haproxy.cfg template",
        "sim": "Simulate load balancers in a cluster with faults",
        "completion": "Print a shell completion script",
        "version": "Show the version",
    },
}

_TRAFFIC_OPTIONS: OptionGroups = {
    "Traffic": (
        "listen",
        "backends",
        "routes",
        "health_check",
        "max_unavailable",
        "trusted_proxies",
        *("acme_email", "acme_directory", "acme_ca_file", "acme_eab_kid", "acme_eab_key_file"),
        "stats_bind",
    ),
    "haproxy.cfg": ("config_path", "template", "take_over", "on_foreign_edit", "validate_command"),
}
_HAPROXY_OPTIONS: OptionGroups = {
    "HAProxy process": (
        "start_haproxy",
        "stop_haproxy_on_exit",
        "master_socket",
        "admin_socket",
        "haproxy_binary",
        "state_file",
        "mode",
        "min_reload_interval",
    ),
    "Choosing servers": ("allowed_networks",),
    "For members that have Serf-style role and port tags instead of --service": (
        "role",
        "port_tag",
        "default_port",
    ),
}
COMMON_CHECK_OPTIONS = (
    *("listen", "backends", "routes", "health_check"),
    *("config_path", "take_over", "start_haproxy", "lb_config_file"),
)
COMMON_RUN_OPTIONS = (*COMMON_CHECK_OPTIONS, "retry_join", "encrypt_file", "bind", "http", "print_config")
RUN_OPTIONS: OptionGroups = {**_TRAFFIC_OPTIONS, **CLUSTER_OPTIONS, **_HAPROXY_OPTIONS, **OTHER_AGENT_OPTIONS}
CHECK_OPTIONS: OptionGroups = {**_TRAFFIC_OPTIONS, **_HAPROXY_OPTIONS, "Other options": (UNLISTED,)}
CLIENT_OPTIONS: OptionGroups = {
    "Options": (UNLISTED,),
    "Finding the load balancer": ("config_path", "lb_config_file"),
}
