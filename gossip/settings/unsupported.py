"""Serf's flags and keys that are deliberately unsupported, with alternatives (docs/protocol 8.1, 8.2)."""

_SYSLOG = "the log goes to standard error; pipe it into logger(1), or run the agent under systemd"
_STATS = "no metrics are sent; set --http and scrape /metrics with Prometheus"

ABSENT_KEYS = {
    "enable_syslog": _SYSLOG,
    "syslog_facility": _SYSLOG,
    "statsd_addr": _STATS,
    "statsite_addr": _STATS,
}
ABSENT_FLAGS = {
    "--syslog": _SYSLOG,
}
