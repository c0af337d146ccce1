"""Has requests that wait on a hung host retried on another server."""
