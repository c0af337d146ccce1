"""What a load balancer knows of its peers: their addresses, their server lists and the operator's drains."""
