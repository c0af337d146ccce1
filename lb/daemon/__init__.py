"""The `gossip-lb run` process: it builds the components, starts their tasks, and reloads them."""
