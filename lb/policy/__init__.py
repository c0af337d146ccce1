"""Decides which servers the load balancer has, based on gossip and on health checks. Does no I/O.

Start with `rules` for what is decided, and with `reconciler` for how the modules work together.
"""
