"""Everything that is specific to HAProxy. `lb.haproxy.balancer` is the entry point."""
