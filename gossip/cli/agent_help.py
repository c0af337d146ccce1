"""How the help of ``gossip agent`` and ``gossip-lb run`` groups the agent's flags."""

from gossip.cli.help import UNLISTED, OptionGroups

COMMON_AGENT_OPTIONS = (
    *("retry_join", "services", "docker", "encrypt_file", "node_name", "bind", "advertise"),
    *("tags", "http", "log_level", "config_files", "print_config"),
)
CLUSTER_OPTIONS: OptionGroups = {
    "Joining a cluster": ("retry_join", "start_join", "node_name", "bind", "advertise", "interface"),
    "Encryption": ("encrypt_file", "encrypt_key", "keyring_file"),
}
OTHER_AGENT_OPTIONS: OptionGroups = {
    "Services and tags": ("services", "docker", "docker_network", "docker_socket", "tags", "tags_file"),
    "Configuration files": ("lb_config_file", "config_files", "print_config"),
    "Dashboard and logs": ("http", "http_names", "log_level", "log_format"),
    "Commands and event handlers": ("rpc_addr", "rpc_auth", "event_handlers", "event_handler_timeout"),
    "Stopping and restarting": (
        "leave_on_terminate",
        "leave_timeout",
        "skip_leave_on_interrupt",
        "snapshot_path",
        "rejoin_after_leave",
        "ready_fd",
    ),
    "Discovery with multicast DNS": ("discover", "mdns_interface", "mdns_disable_ipv4", "mdns_disable_ipv6"),
    "Recording": ("record", "record_dir", "control"),
    "Timing": (
        "profile",
        "retry_interval",
        "retry_max_attempts",
        "reconnect_interval",
        "reconnect_timeout",
        "tombstone_timeout",
        "broadcast_timeout",
    ),
    "Size limits": ("user_event_size_limit", "query_size_limit", "query_response_size_limit"),
    "Other options": (UNLISTED,),
}
