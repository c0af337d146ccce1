"""Finds or orders TLS certificates, and prepares them for HAProxy."""
