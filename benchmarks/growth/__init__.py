"""Measures how the cost of gossip-lb and HAProxy grows with the number of servers and routes."""
