"""Decides when the servers of a member are drained. No module here does I/O."""
