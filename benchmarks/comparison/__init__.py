"""Compares the speed and resource use of real `gossip` agents with Serf agents, on loopback."""
