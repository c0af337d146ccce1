"""The HTTP API on the control socket, which the `gossip-lb` commands call."""
