"""What the agent and the load balancer both need as Trio daemons: listeners, HTTP and logging."""
