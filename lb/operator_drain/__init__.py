"""Drains that an operator sets with `gossip-lb drain`, stored and replicated to all load balancers."""
