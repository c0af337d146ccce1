"""The `gossip sim` commands, and how they present a simulated run."""
