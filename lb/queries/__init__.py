"""Responds to the queries of members about their own servers: is it drained, and whose turn is it?

Only `responder` and `release_monitor` do I/O, and nothing here knows HAProxy.
"""
