"""Serf's IPC (RPC) protocol, which command-line tools use to talk to a running agent.

This package holds the protocol code that the agent and its clients share, and a blocking client. Citations
such as "docs/protocol 6.1" refer to numbered sections of the specification in that directory.
"""
