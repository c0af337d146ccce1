"""Responds to the queries of members about their own servers.

Only `responder` does I/O, and nothing here knows HAProxy.
"""
