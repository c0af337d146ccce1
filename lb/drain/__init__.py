"""Answers members that ask about their own servers.

Only `responder` does I/O, and nothing here knows HAProxy.
"""
