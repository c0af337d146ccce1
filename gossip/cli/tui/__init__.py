"""The cluster in a terminal, live: `gossip top` and `gossip members --watch`."""
