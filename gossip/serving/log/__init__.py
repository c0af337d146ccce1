"""Logging: handlers, formats, rate limits, and the messages about bugs."""
