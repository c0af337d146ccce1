"""The live terminal view of `gossip top` and `gossip members --watch`."""
