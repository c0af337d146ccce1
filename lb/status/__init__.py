"""What the load balancer reports about itself: the status, the metrics, and the result of a command."""
