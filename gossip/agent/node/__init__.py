"""Runs a `SerfNode` on real sockets and real time, with limits that protect it from misbehaving peers."""
