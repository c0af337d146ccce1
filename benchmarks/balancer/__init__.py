"""Benchmarks of the load balancer: beside Traefik, during a deploy, and as the site grows."""
