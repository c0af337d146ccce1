"""Decides how a backend behaves, and which lines say so. No I/O. `lb.haproxy.render` prints those lines.

Read `choices` (what the operator has set), `modes`, `tuning` (what gossip-lb adds) and `assemble` (the order
of the lines). `traits` reads the result back from the haproxy.cfg that is running.
"""
