"""What a real HAProxy counts for each kind of HTTP exchange, and what the client receives."""
