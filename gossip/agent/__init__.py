"""The agent: runs the I/O-free protocol code (`gossip.serf`) on real sockets, using Trio."""
