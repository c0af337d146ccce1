"""Makes the running HAProxy match the desired configuration. `lb.haproxy.sync.applier` explains how."""
