"""The deterministic simulator: it runs many nodes in one process on virtual time and injects faults.

Start with `gossip.sim.run`, which runs a scenario, and `gossip.sim.cluster`, which holds the hosts.
"""
