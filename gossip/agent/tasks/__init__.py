"""The agent's background tasks: joining at startup, signals, reloads, discovery and address changes."""
