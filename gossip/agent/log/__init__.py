"""The agent's logging: handlers, formats, rate limits, and the messages about members and bugs."""
