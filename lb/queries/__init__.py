"""Responds to the queries of members about their own servers: is it drained, and whose turn is it?

Only `responder` does I/O, and nothing here knows HAProxy.
"""
