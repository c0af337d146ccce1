"""The agent's background tasks: joining at startup, reloads, discovery and address changes."""
