"""What the operator has written: the load balancer's settings, and where they are read from."""
