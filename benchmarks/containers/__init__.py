"""Compares ways to keep HAProxy in sync with containers under load: gossip, Serf with scripts, and DNS."""
