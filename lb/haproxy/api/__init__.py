"""Clients for HAProxy's master CLI and Runtime API, and parsers for their responses."""
