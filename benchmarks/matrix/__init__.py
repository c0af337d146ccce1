"""Compares the losses of a site behind `gossip-lb` and behind plain HAProxy, fault by fault."""
