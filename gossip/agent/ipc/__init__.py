"""The server for Serf's IPC protocol."""
