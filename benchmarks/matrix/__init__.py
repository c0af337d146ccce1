"""Compares the losses of a site behind `gossip-lb`, its last release and plain HAProxy, fault by fault."""
