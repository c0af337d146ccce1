"""The server for Serf's IPC protocol, and the listeners that it shares with the HTTP servers."""
