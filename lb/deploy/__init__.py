"""What a load balancer knows about deploys, and whose turn it is. No module here does I/O."""
