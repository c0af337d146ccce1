"""The agent's HTTP servers: the control socket, and the dashboard, API and metrics on TCP."""
