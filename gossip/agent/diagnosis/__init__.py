"""Troubleshooting data that an agent provides for `gossip doctor`, `gossip explain` and the dashboard."""
