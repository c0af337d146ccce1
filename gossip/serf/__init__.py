"""Serf's layer on top of SWIM: Lamport clocks, intents, tags, user events and queries. It does no I/O."""
