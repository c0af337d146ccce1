"""Decides how a backend behaves, and which lines say so. No I/O. `lb.haproxy.render` prints those lines.

Read the modules in this order:

1. `choices` reads what the operator has set. `defaults` and `rule_kinds` know gossip-lb's own lines.
2. `tuning` decides what gossip-lb adds. `modes` lists how generated and user-managed files differ.
3. `cookies`, `old_worker_routing` and `waiting` each make the rules of one feature.
4. `assemble` puts the lines in order.
5. `traits` reads the result back from the haproxy.cfg that is running.

A *draft* is what a template prints before these decisions, and shows what the operator has edited in it.
"""
