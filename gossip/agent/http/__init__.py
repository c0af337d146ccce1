"""The agent's HTTP server on TCP: the dashboard, the API and the metrics."""
