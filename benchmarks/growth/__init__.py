"""Measures how the cost of gossip-lb, HAProxy and an agent grows with the servers, routes and members."""
