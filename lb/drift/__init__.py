"""Detects load balancers whose server lists differ."""
